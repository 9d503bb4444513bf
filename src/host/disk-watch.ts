/** Tracks whether the data directory's disk is full. It only polls while the disk is full. */
import type { Timer } from '../base/clock.ts'
import type { ClockAndLog } from '../base/components.ts'
import { LatestTask } from '../base/latest-task.ts'
import { Listeners } from '../base/listeners.ts'
import { fillBallast } from './ballast.ts'
import { isDiskFull } from './disk-space.ts'

const POLL_MS = 2_000

export class DiskWatch implements AsyncDisposable {
  readonly #components: ClockAndLog
  readonly #directory: string
  readonly #listeners = new Listeners()
  readonly onChange = this.#listeners.subscribe
  readonly #ballast: LatestTask<'fill'>
  #wasFull = false
  #poll: Timer | undefined

  private constructor(components: ClockAndLog, dataDirectory: string) {
    this.#components = components
    this.#directory = dataDirectory
    this.#ballast = new LatestTask<'fill'>(
      () => fillBallast(dataDirectory),
      (error) => components.log.warn({ err: error }, 'cannot reserve disk space'),
    )
  }

  /** Fills the ballast now, and again whenever a full disk has space. */
  static async open(components: ClockAndLog, dataDirectory: string): Promise<DiskWatch> {
    const watch = new DiskWatch(components, dataDirectory)
    if (!watch.isFull()) watch.#ballast.request('fill')
    await watch.#ballast.settled()
    return watch
  }

  /** Examines the disk, and notifies the listeners if the answer has changed. */
  isFull(): boolean {
    const { clock, log } = this.#components
    const isFull = isDiskFull(this.#directory)
    this.#poll?.cancel()
    this.#poll = isFull ? clock.after(POLL_MS, () => this.isFull()) : undefined
    if (isFull === this.#wasFull) return isFull
    this.#wasFull = isFull
    const fields = { dataDirectory: this.#directory }
    if (isFull) log.warn(fields, 'the disk is full')
    else {
      log.info(fields, 'the disk has space again')
      this.#ballast.request('fill')
    }
    this.#listeners.notify()
    return isFull
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#poll?.cancel()
    await this.#ballast.settled()
  }
}
