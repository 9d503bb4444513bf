/**
 * A collector reads one area of the node once per scrape, and derives its metrics from that
 * reading. No sample is kept between scrapes, so a series disappears together with its object.
 *
 * To add a metric, add an entry to the collector of its area, and run `npm run docs`. A metric's
 * signature is its name and its labels, as in `skein_problems{kind}`. Label values must be names of
 * existing objects or come from a fixed list. A collector's comment introduces it in the reference.
 */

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
  readonly labelNames: readonly string[]
  readonly select: Select<T>
}

export interface MetricFamily extends MetricDescription {
  readonly values: readonly Sample[]
}

export interface Collector<Sources> {
  readonly name: string
  readonly metrics: readonly Omit<Metric<never>, 'select'>[]
  /**
   * Returns a function that takes a reading and yields the metrics that have samples. Each is
   * derived only when it is needed, so that its samples are garbage by the next collection.
   */
  readonly open: (sources: Sources) => () => Promise<Iterable<MetricFamily>>
}

/** Undefined if the area does not apply to this node at the moment. */
type Reading<T> = T | undefined | Promise<T | undefined>

export function collector<T, Sources>(
  name: string,
  read: (sources: Sources) => Reading<T>,
  metrics: readonly Metric<NoInfer<T>>[],
): Collector<Sources> {
  return cachingCollector<T, Sources>(name, (sources) => () => read(sources), metrics)
}

/** Like {@link collector}, for a reader that keeps something between scrapes. */
export function cachingCollector<T, Sources>(
  name: string,
  openReader: (sources: Sources) => () => Reading<T>,
  metrics: readonly Metric<NoInfer<T>>[],
): Collector<Sources> {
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

function toFamily<T>({ name, type, help, select }: Metric<T>, reading: T): MetricFamily {
  const selected = select(reading)
  const samples = typeof selected === 'object' ? selected : [sample({}, selected)]
  return { name, type, help, values: samples.every(hasValue) ? samples : samples.filter(hasValue) }
}

function hasValue({ value }: Sample): boolean {
  return value !== undefined
}

export function counter<T>(signature: string, help: string, select: Select<T>): Metric<T> {
  return { ...gauge(signature, help, select), type: 'counter' }
}

export function gauge<T>(signature: string, help: string, select: Select<T>): Metric<T> {
  const [name = '', ...labelNames] = signature.match(/\w+/g) ?? []
  return { name, labelNames, type: 'gauge', help, select }
}

/** A metric that is always 1 and carries its information in labels. */
export function info<T>(signature: string, help: string, labels: (of: T) => Labels): Metric<T> {
  return gauge(signature, help, (reading) => [sample(labels(reading), 1)])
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
