/** Keeps track of which of a set of device paths exist, for the node's description. */
import type { Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { scanDevices } from './device-scan.ts'
import type { ClockAndLog } from '../../base/components.ts'

const POLL_MS = 1_000

/**
 * A device is listed until it has been missing for this long, so that a loose cable cannot flood
 * the Raft log. A task that is assigned in the meantime waits on the node.
 */
export const MISSING_AFTER_MS = 5_000

/** Maximum number of listed paths. They then fill at most half of a node's report. */
const LISTED_MAX = 128

interface Components extends ClockAndLog {
  /** Receives the sorted paths after every check. */
  readonly onResult: (present: readonly string[]) => void
}

export class DevicePoller implements AsyncDisposable {
  readonly #components: Components
  readonly #checks: LatestTask<readonly string[]>
  /** Path → the monotonic time at which the device was last found. */
  #lastSeenMs = new Map<string, number>()
  #paths: readonly string[] = []
  #timer: Timer | undefined
  /** The warnings of the previous check, which are not logged again. */
  #warnings = new Set<string>()

  constructor(components: Components) {
    this.#components = components
    this.#checks = new LatestTask(
      (paths) => this.#check(paths),
      (error) => components.log.error({ err: error }, 'stopped looking for devices'),
    )
  }

  /** Replaces the set of paths. An empty set stops the timer. */
  watch(paths: readonly string[]): void {
    this.#paths = paths
    this.#timer?.cancel()
    this.#checks.request(paths)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#paths = []
    this.#timer?.cancel()
    await this.#checks.settled()
  }

  async #check(paths: readonly string[]): Promise<void> {
    const { clock, log, onResult } = this.#components
    const lastSeenMs = new Map<string, number>()
    const warnings = new Set<string>()
    for (const path of paths) {
      const plugged = await scanDevices([path]).catch((error: unknown) => {
        warnings.add(errorText(error))
        return []
      })
      const seenMs = plugged.length > 0 ? clock.monotonicMs() : this.#lastSeenMs.get(path)
      if (seenMs !== undefined && clock.monotonicMs() - seenMs < MISSING_AFTER_MS) {
        lastSeenMs.set(path, seenMs)
      }
    }
    if (lastSeenMs.size > LISTED_MAX) warnings.add(`a node can report only ${LISTED_MAX} devices`)
    for (const reason of warnings.difference(this.#warnings)) {
      log.warn({ reason }, 'cannot report a device')
    }
    this.#warnings = warnings
    this.#lastSeenMs = lastSeenMs
    if (paths !== this.#paths) return
    if (paths.length > 0) this.#timer = clock.after(POLL_MS, () => this.#checks.request(paths))
    onResult([...lastSeenMs.keys()].toSorted().slice(0, LISTED_MAX))
  }
}
