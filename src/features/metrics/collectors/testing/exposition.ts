/** Parses metrics in Prometheus's text format, and the page that documents them. */
import { readFileSync } from 'node:fs'
import type { Labels } from '../../../../monitoring/collector.ts'

export interface Series {
  readonly name: string
  /** The values are still escaped. */
  readonly labels: Labels
  readonly value: number
}

export class Exposition {
  readonly text: string
  readonly series: readonly Series[]

  constructor(text: string) {
    this.text = text
    this.series = [...text.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)].map(
      ([, name = '', labelText = '', value]) => {
        const pairs = labelText.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)
        const labels = Object.fromEntries(pairs.map(([, key = '', label = '']) => [key, label]))
        return { name, labels, value: Number(value) }
      },
    )
  }

  /** Returns the series of a metric that have at least the given labels. */
  all(name: string, labels: Labels = {}): readonly Series[] {
    const wanted = Object.entries(labels)
    return this.series.filter(
      (series) =>
        series.name === name && wanted.every(([key, value]) => series.labels[key] === value),
    )
  }

  /** Returns NaN unless exactly one series matches. */
  value(name: string, labels: Labels = {}): number {
    const [first, ...others] = this.all(name, labels)
    return first === undefined || others.length > 0 ? Number.NaN : first.value
  }
}

/** Returns the rows of the reference page's tables, by metric name. */
export function documentedMetrics(): ReadonlyMap<
  string,
  { type: string; labels: readonly string[] }
> {
  const page = readFileSync('docs/reference/metrics.md', 'utf8')
  const rows = page.matchAll(/^\| `(\w+)` \| (counter|gauge|histogram) \|([^|]*)\|/gm)
  return new Map(
    rows.map(([, name = '', type = '', labels = '']) => [
      name,
      { type, labels: labels.match(/\w+/g) ?? [] },
    ]),
  )
}
