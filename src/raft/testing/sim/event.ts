/** Simulation events and the processes that they run on. */

/** One incarnation of a process, from start to crash. */
export interface Host {
  alive: boolean
  /** The virtual time until which the process is paused or busy. */
  busyUntilMs: number
}

/** Kinds of event. Timers may overtake other events after a stall. */
export type EventKind = 'timer' | 'network' | 'disk' | 'script'

/** An event in the queue. */
export interface SimEvent {
  timeMs: number
  order: number
  readonly kind: EventKind
  readonly host: Host | undefined
  readonly run: () => void
  cancelled: boolean
}
