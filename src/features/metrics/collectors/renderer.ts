/**
 * Renders metrics in Prometheus's text format with the client library.
 *
 * The figures already exist as totals in the kernel and in other components, so each metric is
 * handed over as a finished list of samples. Copying them into the library's `Counter` and `Gauge`
 * would validate, hash and escape every label for each of thousands of container series.
 *
 * The text of 150 containers takes over 1 MB, nearly all of it labels that never change. Building
 * that as strings would dominate the cost of a scrape. The library's text for each set of labels is
 * therefore kept as bytes, from which later lines are put together in a reused buffer.
 */
import { Registry, type Metric as LibraryMetric } from '@prometheus-io/client'
import { at } from '../../../base/assert.ts'
import type { Labels, MetricFamily, Sample } from '../../../monitoring/collector.ts'

/** Caching does not pay for a metric with fewer samples. */
const CACHED_SAMPLES_MIN = 32
/** The `HELP` and `TYPE` lines. */
const HEADER_LINES = 2
/** A UTF-16 code unit takes at most this many bytes in UTF-8. */
const BYTES_PER_UNIT_MAX = 3

/** Renders one scrape at a time. */
export class Renderer {
  readonly #registry = new Registry()
  /** The part of a line between the metric's name and its value. */
  readonly #encodedLabels = new WeakMap<Labels, Uint8Array>()
  #buffer = Buffer.alloc(0)
  #length = 0

  async add(family: MetricFamily): Promise<void> {
    const { name, values } = family
    const isCacheable = values.length >= CACHED_SAMPLES_MIN && values.every(isPlain)
    const cached = isCacheable ? this.#cachedLabels(values) : undefined
    const text = await this.#format(cached === undefined ? family : { ...family, values: [] })
    this.#reserve(text.length * BYTES_PER_UNIT_MAX + 1)
    this.#length += this.#buffer.write(`${text}\n`, this.#length)
    if (cached !== undefined) this.#addLines(Buffer.from(name), cached, values)
    else if (isCacheable) this.#cacheLabels(family, text)
  }

  /** Returns the metrics added since the last call. The next `add` overwrites the buffer. */
  finish(): Buffer {
    const output = this.#buffer.subarray(0, this.#length)
    this.#length = 0
    return output
  }

  #format(family: MetricFamily): Promise<string> {
    // The registry needs only `get`, but its types demand one of the library's classes.
    const metric: object = { get: () => family }
    return this.#registry.getMetricsAsString(metric as LibraryMetric)
  }

  /** Returns undefined unless the labels of all the samples are cached. */
  #cachedLabels(samples: readonly Sample[]): readonly Uint8Array[] | undefined {
    const cached = samples.map(({ sharedLabels }) => this.#encodedLabels.get(sharedLabels))
    return cached.every((bytes) => bytes !== undefined) ? cached : undefined
  }

  /** The library escapes line breaks in labels, so `text` has one line for each sample. */
  #cacheLabels({ name, values }: MetricFamily, text: string): void {
    const encoder = new TextEncoder()
    for (const [index, line] of text.split('\n').slice(HEADER_LINES).entries()) {
      const encoded = encoder.encode(line.slice(name.length, line.lastIndexOf(' ') + 1))
      this.#encodedLabels.set(at(values, index).sharedLabels, encoded)
    }
  }

  #addLines(
    name: Uint8Array,
    encodedLabels: readonly Uint8Array[],
    samples: readonly Sample[],
  ): void {
    encodedLabels.forEach((encoded, index) => {
      const value = `${samples[index]?.value}\n`
      this.#reserve(name.length + encoded.length + value.length)
      const buffer = this.#buffer
      buffer.set(name, this.#length)
      buffer.set(encoded, this.#length + name.length)
      let end = this.#length + name.length + encoded.length
      // For a few ASCII characters, this is much faster than `write`.
      for (let unit = 0; unit < value.length; unit += 1) buffer[end++] = value.charCodeAt(unit)
      this.#length = end
    })
  }

  #reserve(bytes: number): void {
    const needed = this.#length + bytes
    if (needed <= this.#buffer.length) return
    this.#buffer = Buffer.concat([this.#buffer], Math.ceil(needed * 1.25))
  }
}

/** Whether the sample's line consists of the metric's name, its labels and an ordinary number. */
function isPlain({ value, metricName }: Sample): boolean {
  return metricName === undefined && Number.isFinite(value)
}
