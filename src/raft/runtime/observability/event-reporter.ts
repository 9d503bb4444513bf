/**
 * Reports the core's events to the log and metrics. The driver logs role changes itself. Events are
 * logged at `debug` level unless an operator needs to know about them.
 */
import type { Logger } from '../../base/log.ts'
import type { CoreEvent } from '../../core/core-event.ts'
import type { PeerId } from '../../core/log/entry.ts'
import type { CounterName, MetricsSink } from './metrics.ts'
import type { ServerId } from '../interfaces.ts'

/** Events that are counted. */
const EVENT_COUNTERS: Partial<Record<CoreEvent['type'], CounterName>> = {
  electionStarted: 'raft_elections_started_total',
  quorumLost: 'raft_quorum_lost_total',
  proposalDropped: 'raft_proposals_dropped_total',
  appendRefusal: 'raft_appends_refused_total',
  conflictFound: 'raft_log_conflicts_total',
  peerUnreachable: 'raft_peers_unreachable_total',
}

/** Events that are logged as warnings. */
const WARNINGS: Partial<Record<CoreEvent['type'], string>> = {
  quorumLost: 'raft leader stepped down after losing contact with a majority of voters',
  snapshotRefused: 'raft rejected a snapshot',
}

/** Fields of events that hold a member's number. */
const PEER_FIELDS = ['from', 'to', 'peer', 'leader', 'candidate', 'vote'] as const

export class EventReporter {
  readonly #log: Logger
  readonly #metrics: MetricsSink | undefined
  readonly #nameOf: (peer: PeerId) => ServerId | undefined

  constructor(
    components: { readonly log: Logger; readonly metrics?: MetricsSink },
    nameOf: (peer: PeerId) => ServerId | undefined,
  ) {
    this.#log = components.log
    this.#metrics = components.metrics
    this.#nameOf = nameOf
  }

  report(event: CoreEvent): void {
    const counter = EVENT_COUNTERS[event.type]
    if (counter !== undefined) this.#metrics?.count(counter, 1)
    const warning = WARNINGS[event.type]
    if (warning === undefined) this.#log.debug(this.#fields(event), 'raft core event')
    else this.#log.warn(this.#fields(event), warning)
  }

  /** Returns the event's log fields, with member numbers replaced by server IDs. */
  #fields({ type, ...details }: CoreEvent): object {
    const fields: Record<string, unknown> = { event: type, ...details }
    for (const key of PEER_FIELDS) {
      const value = fields[key]
      // In some events `from` is a log index, which stays as it is.
      if (typeof value === 'number') fields[key] = this.#nameOf(value) ?? value
    }
    return fields
  }
}
