/**
 * A collector reads one area of the node once per scrape, and derives its metrics from that
 * reading. No sample is kept between scrapes, so a series disappears together with its object.
 *
 * To add a metric, add an entry to the collector of its area and a row to
 * `docs/reference/metrics.md`. Label values must be names of existing objects or come from a fixed
 * list.
 */
import type { ApiComponents } from '../../../api/ports.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { Traffic } from '../../../host/host-usage.ts'
import type { BalancerReport } from '../../../network/balancer-report.ts'
import type { RuleCount } from '../../../network/policy/policy-reconciler.ts'
import type { CertificateReport } from '../../spiffe/workload/node-identities.ts'
import type { EventCounts } from '../event-counts.ts'

export interface MetricSources {
  readonly api: ApiComponents
  readonly eventCounts: Readonly<EventCounts>
  /** Returns undefined outside a swarm. */
  member(): SwarmMember | undefined
  /** Returns undefined outside a swarm. */
  balancer(): Promise<BalancerReport | undefined>
  /** Returns undefined on a node without a data plane. */
  ruleCounts(): Promise<readonly RuleCount[] | undefined>
  imageTransfers(): ImageTransfers
  /** Returns the state of the node's SPIFFE certificates, or undefined outside a swarm. */
  certificates(): readonly CertificateReport[] | undefined
  /** Returns the traffic of the host's interfaces, which is read once per scrape. */
  hostTraffic(): ReadonlyMap<string, Traffic>
}

export interface ImageTransfers {
  readonly fromPeersBytes: number
  readonly toPeersBytes: number
  readonly fromRegistriesBytes: number
  readonly activeFetches: number
}

export type Labels = Readonly<Record<string, string>>

/** One line of output, in the form that the client library serialises. */
export interface Sample {
  /** The text of each such object is cached, so reusing one saves formatting it again. */
  readonly sharedLabels: Labels
  /** A sample without a value is left out. */
  readonly value: number | undefined
  /** Replaces the metric's name, for the parts of a histogram. */
  readonly metricName?: string
}

export interface MetricDescription {
  readonly name: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly help: string
}

/** A plain number stands for one sample without labels. */
type Select<T> = (reading: T) => number | undefined | readonly Sample[]

export interface Metric<T> extends MetricDescription {
  readonly select: Select<T>
}

export interface MetricFamily extends MetricDescription {
  readonly values: readonly Sample[]
}

export interface Collector {
  readonly name: string
  readonly metrics: readonly MetricDescription[]
  /**
   * Returns a function that takes a reading and yields the metrics that have samples. Each is
   * derived only when it is needed, so that its samples are garbage by the next collection.
   */
  open(sources: MetricSources): () => Promise<Iterable<MetricFamily>>
}

/** Undefined if the area does not apply to this node at the moment. */
type Reading<T> = T | undefined | Promise<T | undefined>

export function collector<T>(
  name: string,
  read: (sources: MetricSources) => Reading<T>,
  metrics: readonly Metric<NoInfer<T>>[],
): Collector {
  return cachingCollector<T>(name, (sources) => () => read(sources), metrics)
}

/** Like {@link collector}, for a reader that keeps something between scrapes. */
export function cachingCollector<T>(
  name: string,
  openReader: (sources: MetricSources) => () => Reading<T>,
  metrics: readonly Metric<NoInfer<T>>[],
): Collector {
  return {
    name,
    metrics,
    open(sources) {
      const read = openReader(sources)
      return async () => {
        const reading = await read()
        if (reading === undefined) return []
        const families = metrics.values().map((metric) => toFamily(metric, reading))
        return families.filter(({ values }) => values.length > 0)
      }
    },
  }
}

function toFamily<T>({ select, ...description }: Metric<T>, reading: T): MetricFamily {
  const selected = select(reading)
  const samples = typeof selected === 'object' ? selected : [sample({}, selected)]
  return { ...description, values: samples.every(hasValue) ? samples : samples.filter(hasValue) }
}

function hasValue({ value }: Sample): boolean {
  return value !== undefined
}

export function counter<T>(name: string, help: string, select: Select<T>): Metric<T> {
  return { name, type: 'counter', help, select }
}

export function gauge<T>(name: string, help: string, select: Select<T>): Metric<T> {
  return { name, type: 'gauge', help, select }
}

/** A metric that is always 1 and carries its information in labels. */
export function info<T>(name: string, help: string, labels: (reading: T) => Labels): Metric<T> {
  return gauge(name, help, (reading) => [sample(labels(reading), 1)])
}

export function sample(labels: Labels, value: number | undefined): Sample {
  return { sharedLabels: labels, value }
}

/** Counts how often each of the `known` values occurs, with a zero for those that do not. */
export function countsBy(
  label: string,
  known: readonly string[],
  values: readonly string[],
): readonly Sample[] {
  const groups = Map.groupBy(values, (value) => value)
  return known.map((value) => sample({ [label]: value }, groups.get(value)?.length ?? 0))
}

/** Converts milliseconds or nanoseconds, given as the number of them in a second. */
export function seconds(value: number | undefined, perSecond: 1e3 | 1e9): number | undefined {
  return value === undefined ? undefined : value / perSecond
}
