import test from 'ava'
import type { StatsFrame } from '../../../../api/stats/current-stats.ts'
import type { StatsHistory } from '../../../../api/stats/past-stats.ts'
import { joinSamples, summarise, visibleSpan, withFrame, type Sample } from './usage-series.ts'

const timeText = (seconds: number): string => new Date(seconds * 1000).toISOString()
const sample = (seconds: number, cpu: number | null): Sample => ({
  timeMs: seconds * 1000,
  cpu,
  memory: cpu,
})

function history(seconds: number, points: readonly (number | null)[]): StatsHistory {
  const Rows = [{ CPUPercent: points, MemoryBytes: points }] as unknown as StatsHistory['Rows']
  return { Time: timeText(seconds), StepSeconds: 60, Rows, Warnings: [] }
}

function statsFrame(seconds: number, cpu?: number): StatsFrame {
  const rows = cpu === undefined ? [] : [{ CPUPercent: cpu, MemoryBytes: cpu }]
  return { Time: timeText(seconds), Rows: rows as unknown as StatsFrame['Rows'], Warnings: [] }
}

test('live samples continue the history, and a missing point stays a gap', (t) => {
  const joined = joinSamples(history(600, [null, 1, null, 2, 3, 4]), [
    sample(601, 5),
    sample(603, 6),
  ])
  t.deepEqual(joined, [
    sample(360, 1),
    sample(420, null),
    sample(480, 2),
    sample(540, 3),
    sample(601, 5),
    sample(603, 6),
  ])
})

test('an interruption of the stream is a gap unless the history covers it', (t) => {
  const live = [sample(480, 1), sample(600, 3)]
  t.deepEqual(joinSamples(undefined, live), [sample(480, 1), sample(540, null), sample(600, 3)])
  t.deepEqual(joinSamples(history(600, [9, 2, 9]), live), [
    sample(480, 1),
    sample(540, 2),
    sample(600, 3),
  ])
})

test('live samples expire, stay in order, and are empty while nothing runs', (t) => {
  t.deepEqual(withFrame([sample(0, 1), sample(998, 2)], statsFrame(1000)), [
    sample(998, 2),
    sample(1000, null),
  ])
  t.deepEqual(withFrame([sample(998, 2)], statsFrame(500, 7)), [sample(500, 7)])
})

test('the time axis covers only the time that has measurements, but at least a minute', (t) => {
  const hour = { fromMs: 0, toMs: 3_600_000 }
  t.is(visibleSpan([sample(3480, 1)], hour).fromMs, 3_480_000)
  t.is(visibleSpan([sample(3599, 1)], hour).fromMs, 3_540_000)
  t.is(visibleSpan([sample(-60, 1)], hour).fromMs, 0)
})

test('a summary ignores gaps, and dates its last value', (t) => {
  const samples = [sample(1, 4), sample(2, 0), sample(3, 2), sample(4, null)]
  t.deepEqual(summarise(samples, 'cpu'), { lowest: 0, highest: 4, last: 2, lastTimeMs: 3000 })
  t.is(summarise([sample(1, null)], 'memory'), undefined)
})
