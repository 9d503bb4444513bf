/** Computes the times of a cron expression. Croner is not allowed to set any timers. */
import { Cron } from 'croner'
import { errorText } from '../base/errors.ts'

/** Any time will do to test whether an expression ever matches. */
const PROBE_MS = Date.UTC(2026, 0, 1)
const SECOND_MS = 1000

/** Returns the first scheduled time after `afterMs`, or infinity if there is none. */
export type NextTime = (afterMs: number) => number

/** Returns the reason as a string if the expression or its time zone cannot be used. */
export function parseCron({
  expression,
  timezone,
}: {
  readonly expression: string
  readonly timezone: string
}): NextTime | string {
  // Named zones load the time zone database, which costs memory.
  const zone = timezone.toUpperCase() === 'UTC' ? { utcOffset: 0 } : { timezone }
  try {
    const cron = new Cron(expression, {
      ...zone,
      mode: '5-or-6-parts',
      sloppyRanges: true,
      domAndDow: needsBothDays(expression),
      // As in Vixie cron, a fixed time of day occurs once when daylight saving time changes.
      fixedTimeRule: 'no-wildcard',
    })
    const next: NextTime = (afterMs) => cron.nextRun(new Date(afterMs))?.getTime() ?? Infinity
    return next(PROBE_MS) === Infinity ? 'no date matches it' : next
  } catch (error) {
    return errorText(error).replace(/^.*?Cron\w+: /, '')
  }
}

/**
 * In Vixie cron, a day must match both day fields if one of them starts with `*`, even with a step
 * after it. Otherwise either field is enough. Croner applies this rule only to a bare `*`.
 */
function needsBothDays(expression: string): boolean {
  const [dayOfMonth = '', , dayOfWeek = ''] = expression.trim().split(/\s+/).slice(-3)
  return dayOfMonth.startsWith('*') || dayOfWeek.startsWith('*')
}

/** Returns the last scheduled time up to `untilMs`. `firstMs` is one that is not after it. */
export function latestTime(next: NextTime, firstMs: number, untilMs: number): number {
  // Bisect, because a clock may have jumped over millions of scheduled times.
  let [latestMs, limitMs] = [firstMs, untilMs]
  while (next(latestMs) <= untilMs) {
    const middleMs = latestMs + Math.floor((limitMs - latestMs) / 2 / SECOND_MS) * SECOND_MS
    const foundMs = next(middleMs)
    if (foundMs <= untilMs) latestMs = foundMs
    else limitMs = middleMs
  }
  return latestMs
}
