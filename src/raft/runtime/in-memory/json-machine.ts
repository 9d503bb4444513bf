/**
 * A state machine for who is content with JSON: its state, commands and snapshots are JSON values.
 *
 *   const counter = new JsonMachine({ value: 0 }, (state, add: number) => (state.value += add))
 *   const { response } = await raft.submit(counter.encode(1))
 */
import { RaftError } from '../../base/errors.ts'
import type { CommittedEntry, StateMachine } from '../ports.ts'

/** Bytes of one piece of a snapshot. */
const PIECE_BYTES = 256 * 1024

/** Holds `state`; changes it by commands. */
export class JsonMachine<State, Command, Response = void> implements StateMachine<Response> {
  /** To be read only: a change that is no command happens on this member alone. */
  state: State
  readonly #apply: (state: State, command: Command) => Response

  /**
   * @param initial state before the first command, the same on all members
   * @param apply changes the state it is given, by the command alone: no clock, no chance, no I/O.
   * What it throws stops every member, and again at each start: answer with a refusal instead
   */
  constructor(initial: State, apply: (state: State, command: Command) => Response) {
    this.state = initial
    this.#apply = apply
  }

  /** `command` for `Raft.submit` and `Raft.apply`. @throws INVALID_ARGUMENT when it is no JSON */
  encode(command: Command): Uint8Array {
    // A function or `undefined` has none, whatever the declaration says.
    const text = JSON.stringify(command) as string | undefined
    if (text === undefined) throw new RaftError('INVALID_ARGUMENT', 'command: is no JSON value')
    return new TextEncoder().encode(text)
  }

  check(command: Uint8Array): void {
    parse(command)
  }

  apply(entries: readonly CommittedEntry[]): readonly Response[] {
    return entries.map(({ data }) => this.#apply(this.state, parse(data) as Command))
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    const bytes = new TextEncoder().encode(JSON.stringify(this.state))
    for (let start = 0; start < bytes.length; start += PIECE_BYTES) {
      yield bytes.subarray(start, start + PIECE_BYTES)
    }
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const pieces: Uint8Array[] = []
    for await (const piece of source) pieces.push(piece)
    this.state = parse(Buffer.concat(pieces)) as State
  }
}

function parse(bytes: Uint8Array): unknown {
  return JSON.parse(new TextDecoder().decode(bytes))
}
