/** Joins the stored history and the live measurements of a service or node into one series. */
import type { StatsFrame } from '../../../../api/stats/current-stats.ts'
import type { StatsHistory } from '../../../../api/stats/past-stats.ts'

/** The values are null if nothing was measured at that time. */
export interface Sample {
  readonly timeMs: number
  readonly cpu: number | null
  readonly memory: number | null
}

/** Live samples are kept for this long. The history covers the time before that. */
const LIVE_MS = 15 * 60_000
/** Frames normally arrive every two seconds, but a node that does not answer delays them. */
const LIVE_GAP_MS = 15_000
/** The time axis is at least this long. */
const SPAN_MIN_MS = 60_000

export function withFrame(live: readonly Sample[], frame: StatsFrame): readonly Sample[] {
  const timeMs = Date.parse(frame.Time)
  const [row] = frame.Rows
  // The second condition keeps the samples in order if the node's clock is set back.
  const kept = live.filter((sample) => sample.timeMs > timeMs - LIVE_MS && sample.timeMs < timeMs)
  return [...kept, { timeMs, cpu: row?.CPUPercent ?? null, memory: row?.MemoryBytes ?? null }]
}

/** Returns the samples in order, with an empty one in each gap. Live samples take precedence. */
export function joinSamples(
  history: StatsHistory | undefined,
  live: readonly Sample[],
): readonly Sample[] {
  const stepMs = (history?.StepSeconds ?? 0) * 1000
  const stored = (history === undefined ? [] : historySamples(history)).filter(({ timeMs }) =>
    live.every((sample) => Math.abs(sample.timeMs - timeMs) > Math.min(stepMs / 2, SPAN_MIN_MS)),
  )
  const all = [
    ...stored.map((sample) => ({ sample, reachMs: stepMs * 1.6 })),
    ...live.map((sample) => ({ sample, reachMs: LIVE_GAP_MS })),
  ].toSorted((a, b) => a.sample.timeMs - b.sample.timeMs)
  return all.flatMap(({ sample, reachMs }, index) => {
    const next = all[index + 1]
    const distanceMs = (next?.sample.timeMs ?? 0) - sample.timeMs
    if (distanceMs <= Math.max(reachMs, next?.reachMs ?? 0)) return [sample]
    return [sample, { timeMs: sample.timeMs + distanceMs / 2, cpu: null, memory: null }]
  })
}

function historySamples({ Time, StepSeconds, Rows: [row] }: StatsHistory): Sample[] {
  if (row === undefined) return []
  return row.CPUPercent.flatMap((cpu, index, { length }) => {
    const timeMs = Date.parse(Time) - (length - 1 - index) * StepSeconds * 1000
    return cpu === null ? [] : [{ timeMs, cpu, memory: row.MemoryBytes[index] ?? null }]
  })
}

export interface TimeSpan {
  readonly fromMs: number
  readonly toMs: number
}

/** Shortens the range to the time that has measurements, so that a young swarm fills its chart. */
export function visibleSpan(samples: readonly Sample[], { fromMs, toMs }: TimeSpan): TimeSpan {
  const firstMs = samples.find(({ cpu }) => cpu !== null)?.timeMs ?? toMs
  return { fromMs: Math.max(fromMs, Math.min(firstMs, toMs - SPAN_MIN_MS)), toMs }
}

export interface Summary {
  readonly lowest: number
  readonly highest: number
  readonly last: number
  readonly lastTimeMs: number
}

/** Returns undefined if nothing was measured. */
export function summarise(
  samples: readonly Sample[],
  figure: 'cpu' | 'memory',
): Summary | undefined {
  const values = samples.flatMap((sample) => sample[figure] ?? [])
  const last = values.at(-1)
  const lastTimeMs = samples.findLast((sample) => sample[figure] !== null)?.timeMs
  if (last === undefined || lastTimeMs === undefined) return undefined
  return { lowest: Math.min(...values), highest: Math.max(...values), last, lastTimeMs }
}
