/** Keeps track of which of a set of paths and CDI names exist, for the node's description. */
import type { Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Catalogue } from '../../runtime/cdi/catalogue.ts'
import type { CdiDevices } from '../../runtime/classes/cdi-devices.ts'
import { isCdiName } from '../../store/specs/device-options.ts'
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'
import { scanDevices } from './device-scan.ts'
import type { ClockAndLog } from '../../base/components.ts'

const POLL_MS = 1_000

/**
 * A device is listed until it has been missing for this long, so that a loose cable cannot flood
 * the Raft log. A task that is assigned in the meantime waits on the node.
 */
export const MISSING_AFTER_MS = 5_000

/**
 * Maximum number of listed paths. They then fill at most half of a node's report.
 * @limit nodes Device paths that a node reports. Further devices count as missing.
 */
const LISTED_MAX = 128

const TOPIC = 'devices'
const ADVICE = 'correct, regenerate or remove the CDI spec on the node'

export interface PollerComponents extends ClockAndLog {
  readonly cdi: CdiDevices
  readonly limitations: LimitationReporter
}

interface Components extends PollerComponents {
  /** Receives the sorted paths after every check. */
  readonly onResult: (present: readonly string[]) => void
}

export class DevicePoller implements AsyncDisposable {
  readonly #components: Components
  readonly #checks: LatestTask<readonly string[]>
  /** Path → the monotonic time at which the device was last found. */
  #lastSeenMs = new Map<string, number>()
  /** Fault in a CDI spec → the monotonic time at which it was first found. */
  #faultsSinceMs = new Map<string, number>()
  #paths: readonly string[] = []
  #timer: Timer | undefined
  /** The warnings of the previous check, which are not logged again. */
  #warnings = new Set<string>()

  constructor(components: Components) {
    this.#components = components
    this.#checks = new LatestTask(
      (paths) => this.#check(paths),
      (error) => {
        components.log.error({ err: error }, 'stopped looking for devices')
        const advice = 'restart the daemon; its log has the error'
        components.limitations.set(TOPIC, failureOf(['devices are no longer detected'], { advice }))
      },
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
    this.#components.limitations.set(TOPIC, undefined)
  }

  async #check(paths: readonly string[]): Promise<void> {
    const { clock, log, cdi, onResult } = this.#components
    const lastSeenMs = new Map<string, number>()
    const warnings = new Set<string>()
    const catalogue = paths.some(isCdiName) ? await cdi.read() : undefined
    const faults = [...(catalogue?.problems ?? [])]
    for (const path of paths) {
      const result = await checkDevice(path, catalogue).catch((error: unknown) => {
        warnings.add(errorText(error))
        return false
      })
      if (typeof result === 'string') faults.push(result)
      const seenMs = result === true ? clock.monotonicMs() : this.#lastSeenMs.get(path)
      if (seenMs !== undefined && clock.monotonicMs() - seenMs < MISSING_AFTER_MS) {
        lastSeenMs.set(path, seenMs)
      }
    }
    if (lastSeenMs.size > LISTED_MAX) warnings.add(`a node can report only ${LISTED_MAX} devices`)
    for (const fault of faults) warnings.add(fault)
    for (const reason of warnings.difference(this.#warnings)) {
      log.warn({ reason }, 'cannot report a device')
    }
    this.#warnings = warnings
    this.#lastSeenMs = lastSeenMs
    if (paths !== this.#paths) return
    if (paths.length > 0) this.#timer = clock.after(POLL_MS, () => this.#checks.request(paths))
    this.#report(faults)
    onResult([...lastSeenMs.keys()].toSorted().slice(0, LISTED_MAX))
  }

  /** Brief faults are left out, because a spec may be half written or a driver still loading. */
  #report(faults: readonly string[]): void {
    const { clock, limitations } = this.#components
    const nowMs = clock.monotonicMs()
    const sinceMs = (fault: string): number => this.#faultsSinceMs.get(fault) ?? nowMs
    this.#faultsSinceMs = new Map(faults.map((fault) => [fault, sinceMs(fault)]))
    const lasting = faults.filter((fault) => nowMs - sinceMs(fault) >= MISSING_AFTER_MS)
    limitations.set(TOPIC, failureOf(lasting, { advice: ADVICE }))
  }
}

/** Returns whether the node has the device, or the reason why its CDI spec cannot be applied. */
async function checkDevice(
  path: string,
  catalogue: Catalogue | undefined,
): Promise<boolean | string> {
  if (!isCdiName(path)) return (await scanDevices([path])).length > 0
  if (catalogue?.defines(path) !== true) return false
  const edits = await catalogue.editsFor([path])
  return typeof edits === 'string' ? edits : true
}
