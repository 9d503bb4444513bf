/**
 * A log store for simulations. Every write takes time on the injected clock, and a crash loses
 * unfinished writes, as on a real disk. Acknowledged writes remain in `disk`.
 */
import { delay, type Clock } from '../base/clock.ts'
import { RaftError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import type { Entry, HardState, Index } from '../core/log/entry.ts'
import type { AppendBatch, LogContents, LogStore } from '../storage/interfaces.ts'

interface SlowLogStoreComponents {
  readonly disk: LogStore
  readonly clock: Clock
  readonly random: Random
}

/** `LogStore` whose writes take up to `maxWriteMs`. */
export class SlowLogStore implements LogStore {
  readonly #components: SlowLogStoreComponents
  readonly #maxWriteMs: number
  #crashed = false

  constructor(components: SlowLogStoreComponents, maxWriteMs: number) {
    this.#components = components
    this.#maxWriteMs = maxWriteMs
  }

  /** Simulates a power failure: the write in progress is lost, and later ones fail. */
  crash(): void {
    this.#crashed = true
  }

  open(): Promise<LogContents> {
    this.#crashed = false
    return this.#components.disk.open()
  }

  read(low: Index, high: Index): Promise<readonly Entry[]> {
    return this.#components.disk.read(low, high)
  }

  append(batch: AppendBatch): Promise<void> {
    return this.#delayed(() => this.#components.disk.append(batch))
  }

  compact(base: LogContents['base']): Promise<void> {
    return this.#delayed(() => this.#components.disk.compact(base))
  }

  reset(base: LogContents['base'], hardState: HardState): Promise<void> {
    return this.#delayed(() => this.#components.disk.reset(base, hardState))
  }

  close(): Promise<void> {
    return this.#components.disk.close()
  }

  async #delayed(write: () => Promise<void>): Promise<void> {
    const { clock, random } = this.#components
    this.#assertPowered()
    await delay(clock, random.integer(this.#maxWriteMs + 1))
    this.#assertPowered()
    await write()
  }

  #assertPowered(): void {
    if (!this.#crashed) return
    throw new RaftError('SHUTTING_DOWN', 'raft log: simulated power failure')
  }
}
