import type { EventLog } from '../../base/event-log.ts'

export interface EventCounts {
  events: number
  healthChecks: number
  failedHealthChecks: number
}

/** Returns counts that follow the node's events from now on. */
export function countEvents(log: Pick<EventLog, 'subscribe'>): Readonly<EventCounts> {
  const counts = { events: 0, healthChecks: 0, failedHealthChecks: 0 }
  log.subscribe(({ action, attributes, isPeriodic }) => {
    counts.events += 1
    // A health check is reported as a periodic exec.
    if (action !== 'exec_die' || isPeriodic !== true) return
    counts.healthChecks += 1
    if (attributes['exitCode'] !== '0') counts.failedHealthChecks += 1
  })
  return counts
}
