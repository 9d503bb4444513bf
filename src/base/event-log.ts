/**
 * The events of one node, as `docker events` reports them. Each component emits the events of the
 * objects that it manages, and the API streams them to clients. The log is kept in memory only.
 *
 * Emit an event only once its change is visible through the API, because listeners such as reverse
 * proxies respond by inspecting the object.
 */
import type { Clock } from './clock.ts'
import { Listeners } from './listeners.ts'

/** @limit logs Past Docker events, as in dockerd. They are lost when the daemon restarts. */
export const HISTORY_SIZE = 256

export type EventAttributes = Readonly<Record<string, string>>

type LocalEventType = 'container' | 'image' | 'volume' | 'network' | 'builder' | 'swarm'
type SwarmEventType = 'service' | 'node' | 'secret' | 'config' | 'network'

/** An event, with Docker's names for its type, action and attributes. */
export interface NodeEvent {
  readonly type: LocalEventType | SwarmEventType
  readonly action: string
  /** The object's ID. Empty for `prune`, which is not about one object. */
  readonly id: string
  readonly attributes: EventAttributes
  /** Defaults to `local`. */
  readonly scope?: 'local' | 'swarm'
  /** Set for events that recur on a timer. They do not push other events out of the history. */
  readonly isPeriodic?: boolean
}

export interface LoggedEvent extends NodeEvent {
  /** Unix time in microseconds. It is unique, so that a client can resume after any event. */
  readonly timeUs: number
}

export interface EventSink {
  emit(event: NodeEvent): void
}

/** Keeps the most recent events and passes new ones to listeners. */
export class EventLog implements EventSink {
  readonly #clock: Pick<Clock, 'wallMs'>
  readonly #history: LoggedEvent[] = []
  readonly #listeners = new Listeners<[event: LoggedEvent]>()
  /** Calls `listener` with each new event. Returns a function that unsubscribes. */
  readonly subscribe = this.#listeners.subscribe
  #periodicCount = 0
  #lastMs = 0
  /** Number of earlier events in the millisecond `#lastMs`. */
  #sequence = 0

  constructor(clock: Pick<Clock, 'wallMs'>) {
    this.#clock = clock
  }

  emit(event: NodeEvent): void {
    const nowMs = this.#clock.wallMs()
    this.#sequence = nowMs === this.#lastMs ? this.#sequence + 1 : 0
    this.#lastMs = nowMs
    const logged = { ...event, timeUs: Math.floor(nowMs * 1000) + this.#sequence }
    this.#retain(logged)
    this.#listeners.notify(logged)
  }

  /** Returns the retained events, oldest first. */
  history(): readonly LoggedEvent[] {
    return [...this.#history]
  }

  /** Periodic events and the others are limited to {@link HISTORY_SIZE} each. */
  #retain(event: LoggedEvent): void {
    const { isPeriodic = false } = event
    const count = isPeriodic ? this.#periodicCount : this.#history.length - this.#periodicCount
    if (count >= HISTORY_SIZE) {
      const oldest = this.#history.findIndex((old) => (old.isPeriodic ?? false) === isPeriodic)
      this.#history.splice(oldest, 1)
    } else if (isPeriodic) this.#periodicCount += 1
    this.#history.push(event)
  }
}
