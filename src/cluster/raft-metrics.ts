/**
 * Keeps Raft's metrics from start-up as plain numbers, so that the Prometheus client does not have
 * to be loaded before the first scrape.
 */
import type { CounterName, GaugeName, MetricsSink, TimingName } from '../raft/index.ts'

/** Upper bounds of the buckets, which cover everything from an SSD to a worn-out SD card. */
const BUCKET_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10]

/** A histogram. Buckets are cumulative, and the last one has no upper bound. */
export interface Durations {
  readonly buckets: readonly { readonly maxSeconds: number; count: number }[]
  sumSeconds: number
}

export class RaftMetrics implements MetricsSink {
  readonly #values = new Map<CounterName | GaugeName, number>()
  readonly #durations = new Map<TimingName, Durations>()

  count(name: CounterName, value: number): void {
    this.#values.set(name, this.value(name) + value)
  }

  gauge(name: GaugeName, value: number): void {
    this.#values.set(name, value)
  }

  timing(name: TimingName, seconds: number): void {
    const durations = this.durations(name)
    durations.sumSeconds += seconds
    for (const bucket of durations.buckets) if (seconds <= bucket.maxSeconds) bucket.count += 1
  }

  value(name: CounterName | GaugeName): number {
    return this.#values.get(name) ?? 0
  }

  durations(name: TimingName): Durations {
    const durations = this.#durations.get(name) ?? {
      buckets: [...BUCKET_SECONDS, Infinity].map((maxSeconds) => ({ maxSeconds, count: 0 })),
      sumSeconds: 0,
    }
    this.#durations.set(name, durations)
    return durations
  }
}
