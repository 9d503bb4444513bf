/**
 * A simple state machine whose state, commands and snapshots are JSON values.
 *
 *   const counter = new JsonMachine({ value: 0 }, (state, add: number) => (state.value += add))
 *   const { response } = await raft.submit(counter.encode(1))
 */
import { RaftError } from '../../base/errors.ts'
import type { CommittedEntry, StateMachine } from '../interfaces.ts'

/** Size of each snapshot chunk. */
const CHUNK_BYTES = 256 * 1024

/** A state machine that holds a JSON `state` and updates it with JSON commands. */
export class JsonMachine<State, Command, Response = void> implements StateMachine<Response> {
  /** The current state. Do not modify it directly: such a change would not be replicated. */
  state: State
  readonly #apply: (state: State, command: Command) => Response

  /**
   * @param initial the state before the first command, which must be the same on all members
   * @param apply mutates the state based only on the command: no clock, randomness or I/O. An
   * exception stops every member, and again on each restart, so return an error result instead
   */
  constructor(initial: State, apply: (state: State, command: Command) => Response) {
    this.state = initial
    this.#apply = apply
  }

  /** Encodes `command` for `Raft.submit` and `Raft.apply`. @throws INVALID_ARGUMENT if not JSON */
  encode(command: Command): Uint8Array {
    // Despite its declared type, `JSON.stringify` returns `undefined` when given a function or
    // `undefined`.
    const text = JSON.stringify(command) as string | undefined
    if (text === undefined)
      throw new RaftError('INVALID_ARGUMENT', 'the command is not a JSON value')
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
    for (let start = 0; start < bytes.length; start += CHUNK_BYTES) {
      yield bytes.subarray(start, start + CHUNK_BYTES)
    }
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = []
    for await (const chunk of source) chunks.push(chunk)
    this.state = parse(Buffer.concat(chunks)) as State
  }
}

function parse(bytes: Uint8Array): unknown {
  return JSON.parse(new TextDecoder().decode(bytes))
}
