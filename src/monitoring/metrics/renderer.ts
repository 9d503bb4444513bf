/**
 * Renders metrics in Prometheus's text format with the client library.
 *
 * The figures already exist as totals in the kernel and in other components, so each metric is
 * handed over as a finished list of samples. Copying them into the library's `Counter` and `Gauge`
 * would validate, hash and escape every label for each of thousands of container series.
 *
 * The text of 150 containers takes over 1 MB. Allocating that much for each scrape causes a full
 * garbage collection every few scrapes, so each metric is encoded into a reused buffer at once.
 */
import { Registry } from '@prometheus-io/client'
import type { Metric as LibraryMetric } from '@prometheus-io/client'
import type { MetricFamily } from './collector.ts'

/** A UTF-16 code unit takes at most this many bytes in UTF-8. */
const BYTES_PER_UNIT_MAX = 3

/** Renders one scrape at a time. */
export class Renderer {
  readonly #registry = new Registry()
  #buffer = Buffer.alloc(0)
  #length = 0

  async add(family: MetricFamily): Promise<void> {
    // The registry needs only `get`, but its types demand one of the library's classes.
    const metric: object = { get: () => family }
    const text = await this.#registry.getMetricsAsString(metric as LibraryMetric)
    const needed = this.#length + text.length * BYTES_PER_UNIT_MAX + 1
    if (needed > this.#buffer.length) {
      this.#buffer = Buffer.concat([this.#buffer], Math.ceil(needed * 1.25))
    }
    this.#length += this.#buffer.write(text, this.#length)
    this.#length += this.#buffer.write('\n', this.#length)
  }

  /** Returns the text of the metrics added since the last call. `add` overwrites it. */
  finish(): Buffer {
    const output = this.#buffer.subarray(0, this.#length)
    this.#length = 0
    return output
  }
}
