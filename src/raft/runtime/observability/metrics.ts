/**
 * Optional metrics, for Prometheus, statsd or tests. Counters only increase, gauges are set when
 * their value changes, and timings are individual durations in seconds. Metric names are stable
 * and include their unit. Nothing is measured without a sink, and a sink does not wake an idle
 * member. Modelled on hashicorp/raft's metrics.
 */
import type { Clock } from '../../base/clock.ts'
import type { LogStore } from '../../storage/interfaces.ts'
import type { DriverStats } from './stats.ts'
import type { Observation } from './observations.ts'

/** Counter names and their descriptions. */
export const COUNTERS = {
  raft_log_writes_total: 'Durable writes to the log.',
  raft_log_write_entries_total: 'Entries written to the log.',
  raft_log_write_bytes_total: 'Entry data written to the log.',
  raft_leadership_won_total: 'Times that this member became the leader.',
  raft_leader_changes_total: 'Leader changes that this member has seen.',
  raft_heartbeats_failed_total: 'Times that this member, as the leader, lost contact with another.',
  raft_heartbeats_resumed_total: 'Times that this member, as the leader, regained contact.',
  raft_elections_started_total: 'Elections in which this member was a candidate.',
  raft_quorum_lost_total: 'Times that this member stepped down because it had lost its quorum.',
  raft_proposals_dropped_total: 'Proposals that did not enter the log.',
  raft_appends_refused_total: 'Appends that a member rejected because it lacked earlier entries.',
  raft_log_conflicts_total: "Times that a new leader overwrote the end of this member's log.",
  raft_peers_unreachable_total: 'Broken connections to members that were up to date.',
  raft_snapshots_taken_total: 'Snapshots taken.',
  raft_snapshots_taken_bytes_total: 'Size of the snapshots taken.',
  raft_snapshots_sent_total: 'Snapshots delivered to other members.',
  raft_snapshots_sent_bytes_total: 'Snapshot data sent, including interrupted transfers.',
  raft_snapshot_sends_resumed_total: 'Interrupted snapshot transfers that were resumed.',
  raft_snapshot_sends_failed_total: 'Snapshot transfers that failed.',
  raft_snapshots_installed_total: 'Snapshots received from a leader and installed.',
  raft_snapshots_installed_bytes_total: 'Size of the snapshots installed.',
} as const

/** Gauge names and their descriptions. */
export const GAUGES = {
  raft_term: 'The current term.',
  raft_is_leader: '1 on the leader, otherwise 0.',
  raft_first_index: 'Index of the first entry in the log.',
  raft_last_index: 'Index of the last entry in the log.',
  raft_commit_index: 'Index of the last committed entry.',
  raft_applied_index: 'Index of the last applied entry.',
  raft_snapshot_index: 'Index of the newest snapshot.',
  raft_log_bytes: 'Entry data held in memory.',
  raft_proposals_waiting: 'Proposals in the log whose outcome is not known yet.',
} as const

/** Timing names and their descriptions. */
export const TIMINGS = { raft_log_write_seconds: 'Duration of durable writes to the log.' } as const

export type CounterName = keyof typeof COUNTERS
export type GaugeName = keyof typeof GAUGES
export type TimingName = keyof typeof TIMINGS

/** Receives metrics. Its methods are called synchronously, so they must be fast and not throw. */
export interface MetricsSink {
  /** Adds to a counter. */
  count(name: CounterName, value: number): void
  /** Sets a gauge. */
  gauge(name: GaugeName, value: number): void
  /** Records one duration. */
  timing(name: TimingName, seconds: number): void
}

/** Updates the counters for an observation. */
function countObservation(sink: MetricsSink, observation: Observation): void {
  switch (observation.type) {
    case 'role':
    case 'leader':
      countLeadership(sink, observation)
      break
    case 'failedHeartbeat':
      sink.count('raft_heartbeats_failed_total', 1)
      break
    case 'resumedHeartbeat':
      sink.count('raft_heartbeats_resumed_total', 1)
      break
    case 'snapshotTaken':
      sink.count('raft_snapshots_taken_total', 1)
      sink.count('raft_snapshots_taken_bytes_total', observation.sizeBytes)
      break
    case 'snapshotInstalled':
      sink.count('raft_snapshots_installed_total', 1)
      sink.count('raft_snapshots_installed_bytes_total', observation.sizeBytes)
      break
    case 'snapshotTransfer':
      countTransfer(sink, observation)
      break
    case 'configuration':
    case 'peerAdded':
    case 'peerRemoved':
    case 'staging':
    case 'restored':
    case 'fatal':
      break
    default:
      observation satisfies never
  }
}

function countLeadership(
  sink: MetricsSink,
  observation: Extract<Observation, { readonly type: 'role' | 'leader' }>,
): void {
  if (observation.type === 'leader') {
    if (observation.leader !== undefined) sink.count('raft_leader_changes_total', 1)
  } else if (observation.role === 'leader') sink.count('raft_leadership_won_total', 1)
}

function countTransfer(
  sink: MetricsSink,
  { phase, newBytes }: Extract<Observation, { readonly type: 'snapshotTransfer' }>,
): void {
  if (newBytes > 0) sink.count('raft_snapshots_sent_bytes_total', newBytes)
  if (phase === 'finished') sink.count('raft_snapshots_sent_total', 1)
  else if (phase === 'resumed') sink.count('raft_snapshot_sends_resumed_total', 1)
  else if (phase === 'failed') sink.count('raft_snapshot_sends_failed_total', 1)
}

/** Reports a member's metrics to its sink. */
export class MetricsReporter {
  readonly #sink: MetricsSink
  readonly #stats: () => DriverStats
  /** The values that the sink has. */
  readonly #gauges = new Map<GaugeName, number>()

  constructor(sink: MetricsSink, stats: () => DriverStats) {
    this.#sink = sink
    this.#stats = stats
  }

  onObservation(observation: Observation): void {
    countObservation(this.#sink, observation)
    this.updateGauges()
  }

  /** Sets the gauges whose values have changed. */
  updateGauges(): void {
    const stats = this.#stats()
    this.#set('raft_term', stats.term)
    this.#set('raft_is_leader', stats.role === 'leader' ? 1 : 0)
    this.#set('raft_first_index', stats.firstIndex)
    this.#set('raft_last_index', stats.lastIndex)
    this.#set('raft_commit_index', stats.commitIndex)
    this.#set('raft_applied_index', stats.appliedIndex)
    this.#set('raft_snapshot_index', stats.snapshotIndex)
    this.#set('raft_log_bytes', stats.logBytes)
    this.#set('raft_proposals_waiting', stats.proposalsWaiting)
  }

  #set(name: GaugeName, value: number): void {
    if (this.#gauges.get(name) === value) return
    this.#gauges.set(name, value)
    this.#sink.gauge(name, value)
  }
}

/** Wraps `store` so that every write is counted and timed. The type keeps optional methods. */
export function withMetrics(store: LogStore, sink: MetricsSink, clock: Clock): Required<LogStore> {
  return {
    open: () => store.open(),
    read: (low, high) => store.read(low, high),
    compact: (base) => store.compact(base),
    reset: (base, hardState) => store.reset(base, hardState),
    purge: async () => await store.purge?.(),
    close: () => store.close(),
    append: async (batch) => {
      const startMs = clock.monotonicMs()
      await store.append(batch)
      sink.timing('raft_log_write_seconds', (clock.monotonicMs() - startMs) / 1000)
      sink.count('raft_log_writes_total', 1)
      sink.count('raft_log_write_entries_total', batch.entries.length)
      const bytes = batch.entries.reduce((sum, { data }) => sum + data.length, 0)
      sink.count('raft_log_write_bytes_total', bytes)
    },
  }
}
