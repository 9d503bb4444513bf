/**
 * Reports changes to this host's addresses, so that other nodes learn of a new address immediately
 * rather than at this node's next periodic report (`cluster/self-report.ts`). Ports that are
 * published on a subnet also follow these changes.
 *
 * An rtnetlink event only triggers a check, which always reads the full address list. Lost events
 * (ENOBUFS) and events from container interfaces therefore cost at most one check. Events within
 * {@link COALESCE_MS} share a check. Each change is a write to the cluster store, so a flapping
 * address is reported at most {@link CHANGES_MAX} times per {@link WINDOW_MS}, and once more when
 * the window ends. Without the netlink addon, nothing is reported.
 */
import type { Timer } from '../base/clock.ts'
import { Listeners } from '../base/listeners.ts'
import { NetlinkMonitor } from './netlink/monitor.ts'
import type { Native, NativeLoad } from '../host/addon.ts'
import { isNetlinkError } from './netlink/netlink-error.ts'
import { RTNLGRP } from './netlink/rtnetlink/route-layout.ts'
import type { ClockAndLog } from '../base/components.ts'

/** Delay between an event and the check. An interface coming up produces several events. */
export const COALESCE_MS = 200

/** Maximum number of changes reported without delay within {@link WINDOW_MS}. */
export const CHANGES_MAX = 4

/** Length of the rate-limiting window. */
export const WINDOW_MS = 60_000

/**
 * The netlink groups to subscribe to. Link events are included because unplugging a cable disables
 * addresses without an address event.
 */
const GROUPS = [RTNLGRP.link, RTNLGRP.ipv4Address, RTNLGRP.ipv6Address]

interface AddressWatchComponents extends ClockAndLog {
  /** Returns the current addresses in a stable order. */
  readonly read: () => readonly string[]
}

/** Watches the host's addresses until it is disposed. */
export class AddressWatch implements Disposable {
  readonly #components: AddressWatchComponents
  readonly #listeners = new Listeners()
  readonly #immediateListeners = new Listeners()
  /** The addresses at the last check. */
  #seen: string
  /** Timer for the report that the rate limit has delayed. */
  #delayTimer: Timer | undefined
  #monitor: NetlinkMonitor | undefined
  /** The most recently reported addresses. */
  #reported: string
  /** Monotonic times of recent reports, oldest first; at most {@link CHANGES_MAX}. */
  readonly #reportedAtMs: number[] = []
  /** Timer for the next check. */
  #timer: Timer | undefined

  readonly onChange = this.#listeners.subscribe
  /** A watch without the rate limit, for listeners that do not write to the store. */
  readonly immediate = {
    read: (): readonly string[] => this.read(),
    onChange: this.#immediateListeners.subscribe,
  }

  constructor(components: AddressWatchComponents) {
    this.#components = components
    this.#reported = components.read().join(' ')
    this.#seen = this.#reported
  }

  /**
   * Subscribes to netlink events in `netns`, or in this process's namespace by default. If the
   * subscription fails, it logs the reason and the watch never reports a change.
   */
  static async open(
    components: AddressWatchComponents,
    load: NativeLoad,
    netns?: string,
  ): Promise<AddressWatch> {
    const watch = new AddressWatch(components)
    if (load.type === 'absent') return watch
    try {
      await watch.#subscribe(load.native, netns)
    } catch (error) {
      if (!isNetlinkError(error)) throw error
      components.log.warn(
        { err: error },
        'cannot watch for address changes; they will be reported late',
      )
    }
    return watch
  }

  /** Returns the current addresses. */
  read(): readonly string[] {
    return this.#components.read()
  }

  /** Schedules a check because an interface may have changed. */
  scheduleCheck(): void {
    this.#timer ??= this.#components.clock.after(COALESCE_MS, () => this.#check())
  }

  [Symbol.dispose](): void {
    this.#monitor?.close()
    this.#timer?.cancel()
    this.#delayTimer?.cancel()
    this.#immediateListeners.clear()
    this.#listeners.clear()
  }

  async #subscribe(native: Native, netns?: string): Promise<void> {
    const { log } = this.#components
    const options = { protocol: 'route', groups: GROUPS, netns } as const
    this.#monitor = await NetlinkMonitor.open(native, options, {
      onMessage: () => this.scheduleCheck(),
      onLost: (error) => {
        const isFatal = error.errno !== 'ENOBUFS' && error.errno !== 'EMSGSIZE'
        if (isFatal)
          log.warn(
            { err: error },
            'stopped watching for address changes; they will be reported late',
          )
        this.scheduleCheck()
      },
    })
    // Catch any change between the first read and the subscription.
    this.scheduleCheck()
  }

  #check(): void {
    this.#timer = undefined
    const current = this.read().join(' ')
    if (current === this.#seen) return
    this.#seen = current
    this.#immediateListeners.notify()
    this.#report()
  }

  #report(): void {
    const { clock } = this.#components
    this.#delayTimer?.cancel()
    if (this.#seen === this.#reported) return
    const nowMs = clock.monotonicMs()
    const waitMs = this.#remainingDelayMs(nowMs)
    if (waitMs > 0) {
      this.#delayTimer = clock.after(waitMs, () => this.#report())
      return
    }
    this.#reported = this.#seen
    this.#reportedAtMs.push(nowMs)
    this.#listeners.notify()
  }

  /** Returns how long to delay the next report, and forgets reports outside the window. */
  #remainingDelayMs(nowMs: number): number {
    const [oldest] = this.#reportedAtMs
    if (oldest === undefined || this.#reportedAtMs.length < CHANGES_MAX) return 0
    const remainingMs = oldest + WINDOW_MS - nowMs
    if (remainingMs <= 0) this.#reportedAtMs.shift()
    return remainingMs
  }
}
