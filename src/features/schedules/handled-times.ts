/**
 * Remembers which scheduled times have been handled, so that none starts a second run.
 *
 * A single "last run" would not survive a wrong clock: one run in 2090 would block the job for
 * decades. The times are therefore kept as spans. While the schedule is followed without a break,
 * the newest span grows. After an outage or a forward jump, a new one begins, and the gap stays
 * open in case the clock was wrong and returns to it:
 *
 * |  [created ──── 2026-05-01]   gap   [2090-01-01 ── 2090-01-03]
 */
import { at } from '../../base/assert.ts'
import type { TimeSpan } from '../../store/tables/schedule-status.ts'
import type { NextTime } from '../../formats/cron.ts'

/** Above this number, the two spans with the shortest gap between them are joined. */
export const SPANS_MAX = 8

/** Returns the span that contains `nowMs` or else the last one before it, if there is one. */
export function spanBefore(spans: readonly TimeSpan[], nowMs: number): TimeSpan | undefined {
  return spans.findLast(({ fromMs }) => fromMs <= nowMs)
}

/** Returns the first scheduled time after `afterMs` that has not been handled. */
export function nextUnhandled(spans: readonly TimeSpan[], next: NextTime, afterMs: number): number {
  let timeMs = next(afterMs)
  for (const { fromMs, toMs } of spans) if (fromMs <= timeMs && timeMs <= toMs) timeMs = next(toMs)
  return timeMs
}

/**
 * Forgets that the times after `nowMs` in `span` were handled. Its end stays as an empty span, so a
 * leader with the later clock neither repeats its last run nor makes up for the forgotten ones.
 */
export function reopenSpan(
  spans: readonly TimeSpan[],
  span: TimeSpan,
  nowMs: number,
): readonly TimeSpan[] {
  const end = { fromMs: span.toMs + 1, toMs: span.toMs + 1 }
  const others = spans.map((other) => (other === span ? end : other))
  return withSpan(others, { fromMs: Math.min(span.fromMs, nowMs), toMs: nowMs })
}

/** Adds a span that ends at or shortly before the present. */
export function withSpan(spans: readonly TimeSpan[], added: TimeSpan): readonly TimeSpan[] {
  const touching = spans.filter(({ fromMs, toMs }) => fromMs <= added.toMs && added.fromMs <= toMs)
  const current = [...touching, added].reduce(joined)
  const all = [...spans.filter((span) => !touching.includes(span)), current].toSorted(
    (a, b) => a.fromMs - b.fromMs,
  )
  if (all.length <= SPANS_MAX) return all
  // The gap after the current span holds the runs to come, so it must stay open.
  const gaps = all.slice(1).map(({ fromMs }, index) => {
    const before = at(all, index)
    return before === current ? Infinity : fromMs - before.toMs
  })
  const index = gaps.indexOf(Math.min(...gaps))
  return all.toSpliced(index, 2, joined(at(all, index), at(all, index + 1)))
}

function joined(a: TimeSpan, b: TimeSpan): TimeSpan {
  return { fromMs: Math.min(a.fromMs, b.fromMs), toMs: Math.max(a.toMs, b.toMs) }
}
