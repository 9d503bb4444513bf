/** Exports every metric of the Raft library with the prefix `skein_`. */
import type { SwarmMember } from '../../../cluster/member.ts'
import { COUNTERS, GAUGES, TIMINGS, type TimingName } from '../../../raft/index.ts'
import { collector, counter, gauge, sample, type Metric } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

function namesOf<Name extends string>(descriptions: Readonly<Record<Name, string>>): Name[] {
  return Object.keys(descriptions) as Name[]
}

function histogram(timing: TimingName): Metric<SwarmMember> {
  const name = `skein_${timing}`
  const select = (member: SwarmMember) => {
    const { buckets, sumSeconds } = member.raftMetrics.durations(timing)
    return [
      ...buckets.map(({ maxSeconds, count }) => {
        const le = Number.isFinite(maxSeconds) ? String(maxSeconds) : '+Inf'
        return { ...sample({ le }, count), metricName: `${name}_bucket` }
      }),
      { ...sample({}, sumSeconds), metricName: `${name}_sum` },
      { ...sample({}, buckets.at(-1)?.count), metricName: `${name}_count` },
    ]
  }
  return { name, labelNames: [], type: 'histogram', help: TIMINGS[timing], select }
}

/** Every node of a swarm exports these, because workers replicate the log too. */
export const raftMetrics = collector('raft', (sources: MetricSources) => sources.member(), [
  gauge('skein_raft_has_leader', '1 if this node knows of a leader, otherwise 0.', ({ raft }) =>
    Number(raft.leader !== undefined),
  ),
  gauge(
    'skein_raft_voters',
    'Number of managers that vote.',
    ({ raft }) => raft.configuration.servers.filter(({ suffrage }) => suffrage === 'voter').length,
  ),
  ...namesOf(GAUGES).map((name): Metric<SwarmMember> =>
    gauge(`skein_${name}`, GAUGES[name], (member) => member.raftMetrics.value(name)),
  ),
  ...namesOf(COUNTERS).map((name): Metric<SwarmMember> =>
    counter(`skein_${name}`, COUNTERS[name], (member) => member.raftMetrics.value(name)),
  ),
  ...namesOf(TIMINGS).map(histogram),
])
