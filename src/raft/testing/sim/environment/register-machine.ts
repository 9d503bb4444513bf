/**
 * The simulation's replicated state machine: registers that support write and compare-and-swap.
 * Every command has a unique ID, which exposes commands that are applied twice or despite being
 * reported as rejected. The state includes a hash of all commands in order.
 */
import { AssertionError } from '../../../base/assert.ts'
import type { Index } from '../../../core/log/entry.ts'
import type { CommittedEntry, StateMachine } from '../../../runtime/interfaces.ts'

/** A write to a register. Values are command IDs, and 0 means empty. */
export interface Command {
  readonly id: number
  readonly key: number
  /**
   * Makes the command a compare-and-swap, which only writes if the register holds this value. If
   * `undefined`, the write is unconditional.
   */
  readonly expected: number | undefined
  /** Extra bytes to add to the entry. */
  readonly padding: number
}

/** The result of a command: the previous value, and whether the write happened. */
export interface CommandResult {
  readonly before: number
  readonly wrote: boolean
}

const HEADER_BYTES = 16
const UNCONDITIONAL = 0xffff_ffff
const HASH_PRIME = 0x01000193
/**
 * Marks an encoded state as external (restored by an operator). It takes the place of the log
 * index.
 */
const EXTERNAL_STATE_MARKER = 0xffff_ffff

export function encodeCommand({ id, key, expected, padding }: Command): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES + padding)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, id)
  view.setUint32(4, key)
  view.setUint32(8, expected ?? UNCONDITIONAL)
  view.setUint32(12, padding)
  return bytes
}

function decodeCommand(bytes: Uint8Array): Command {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const expected = view.getUint32(8)
  return {
    id: view.getUint32(0),
    key: view.getUint32(4),
    expected: expected === UNCONDITIONAL ? undefined : expected,
    padding: view.getUint32(12),
  }
}

/** Encodes an external state as chunks. `id` serves as its hash until the next command. */
export function encodeExternalState(id: number, values: ReadonlyMap<number, number>): Uint8Array[] {
  return toChunks([id, EXTERNAL_STATE_MARKER, ...[...values].flat()])
}

function toChunks(words: readonly number[]): Uint8Array[] {
  const all = new Uint32Array(words)
  const chunks: Uint8Array[] = []
  for (let start = 0; start < all.length; start += 4) {
    chunks.push(new Uint8Array(all.slice(start, start + 4).buffer))
  }
  return chunks
}

/** Observes everything that happens to a machine. */
interface MachineObserver {
  onApply(entry: CommittedEntry, command: Command, machine: RegisterMachine): void
  onRestore(index: Index, machine: RegisterMachine): void
  /** Called when an external state has replaced the whole state. */
  onReplaced(index: Index, machine: RegisterMachine): void
  /** Called after each batch, so that applying can take simulated time. */
  onApplied(count: number): void
}

/** A state machine of numbered registers. */
export class RegisterMachine implements StateMachine<CommandResult> {
  readonly #observer: MachineObserver
  readonly #registers = new Map<number, number>()
  /** Hash of every command applied, in order. */
  hash = 0
  /** Index of the last applied command or restored snapshot. */
  index: Index = 0

  constructor(observer: MachineObserver) {
    this.#observer = observer
  }

  get keys(): readonly number[] {
    return [...this.#registers.keys()]
  }

  get(key: number): number {
    return this.#registers.get(key) ?? 0
  }

  /** Whether the registers hold `values` and nothing else. */
  holds(values: ReadonlyMap<number, number>): boolean {
    const allMatch = [...values].every(([key, value]) => this.get(key) === value)
    return allMatch && this.#registers.size === values.size
  }

  apply(entries: readonly CommittedEntry[]): readonly CommandResult[] {
    const results = entries.map((entry) => this.#apply(entry))
    this.#observer.onApplied(entries.length)
    return results
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    yield* toChunks([this.hash, this.index, ...[...this.#registers].flat()])
  }

  async restore(source: AsyncIterable<Uint8Array>, index: Index): Promise<void> {
    const words: number[] = []
    for await (const chunk of source) {
      words.push(...new Uint32Array(chunk.slice().buffer))
    }
    const [hash = 0, encodedIndex = 0, ...pairs] = words
    if (pairs.length % 2 !== 0) throw new AssertionError('the snapshot is incomplete')
    this.hash = hash
    this.index = encodedIndex === EXTERNAL_STATE_MARKER ? index : Math.max(encodedIndex, index)
    this.#registers.clear()
    for (let position = 0; position < pairs.length; position += 2) {
      this.#registers.set(pairs[position] ?? 0, pairs[position + 1] ?? 0)
    }
    if (encodedIndex === EXTERNAL_STATE_MARKER) this.#observer.onReplaced(index, this)
    else this.#observer.onRestore(index, this)
  }

  #apply(entry: CommittedEntry): CommandResult {
    const command = decodeCommand(entry.data)
    const before = this.get(command.key)
    const wrote = command.expected === undefined || command.expected === before
    if (wrote) this.#registers.set(command.key, command.id)
    this.hash = Math.imul(this.hash ^ command.id, HASH_PRIME) >>> 0
    this.index = entry.index
    this.#observer.onApply(entry, command, this)
    return { before, wrote }
  }
}
