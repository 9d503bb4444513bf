/**
 * The labels of a scheduled job. Only the outline of the cron expression is checked here, because
 * the parser is loaded on first use (`formats/cron.ts`).
 */
import { parseDuration } from '../../formats/quantity.ts'
import type { Labels, ServiceSpec, TaskSpec } from './spec.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

export const SCHEDULE_LABEL = 'skein.schedule'
export const TIMEZONE_LABEL = 'skein.schedule.timezone'
export const TIMEOUT_LABEL = 'skein.schedule.timeout'
export const OVERLAP_LABEL = 'skein.schedule.overlap'
export const MISSED_LABEL = 'skein.schedule.missed'

/** The schedule of a job that runs only on request. */
export const SCHEDULE_OFF = 'off'

/** A run that is at most this late is on time. This covers an election or a daemon's restart. */
export const ON_TIME_MS = 60_000

const OVERLAP_POLICIES = ['skip', 'queue', 'replace'] as const
const EXPRESSION_LENGTH_MAX = 500

export interface JobSchedule {
  /** A cron expression in lower case, or {@link SCHEDULE_OFF}. */
  readonly expression: string
  readonly timezone: string
  /** Infinity if a run may take any time. */
  readonly timeoutMs: number
  /** What happens if a run is due while the previous one is in progress. */
  readonly overlap: (typeof OVERLAP_POLICIES)[number]
  /** How late a run may still start. Can be infinity. */
  readonly latenessMsMax: number
}

/** Reads a schedule. Invalid settings, which only an older release can store, get the default. */
export function jobSchedule(labels: Labels = {}): JobSchedule {
  const valueOf = (label: string): string => unquoted(labels[label] ?? '').toLowerCase()
  return {
    expression: cronExpression(labels[SCHEDULE_LABEL]),
    timezone: unquoted(labels[TIMEZONE_LABEL] ?? 'UTC'),
    timeoutMs: parseDuration(valueOf(TIMEOUT_LABEL)) / NS_PER_MS || Infinity,
    overlap: OVERLAP_POLICIES.find((policy) => policy === valueOf(OVERLAP_LABEL)) ?? 'skip',
    latenessMsMax: parseLateness(valueOf(MISSED_LABEL)) ?? Infinity,
  }
}

/** Normalises the value of a label that holds a cron expression. */
export function cronExpression(value = ''): string {
  return unquoted(value).toLowerCase().replaceAll(/\s+/g, ' ') || SCHEDULE_OFF
}

/** Describes a label that holds a cron expression. */
export function cronLabel(label: string, effect: string): ReturnType<typeof scheduleLabel> {
  const expected =
    'a cron expression such as "0 3 * * *" (minute, hour, day, month, weekday), "@daily" or "off"'
  return scheduleLabel(label, effect, isExpression, expected)
}

export function hasSchedule(labels: Labels | undefined): boolean {
  return labels?.[SCHEDULE_LABEL] !== undefined
}

/** Each label, its effect, a test of its value, and a description of the values that pass. */
export const SCHEDULE_LABELS = [
  cronLabel(SCHEDULE_LABEL, 'Runs a job at these times.'),
  scheduleLabel(
    TIMEZONE_LABEL,
    'Sets the time zone of the schedule.',
    isTimezone,
    'a time zone such as "Europe/Berlin" or "UTC"',
  ),
  scheduleLabel(
    TIMEOUT_LABEL,
    'Stops a run that takes longer.',
    (value) => parseDuration(value) >= 0,
    'a duration such as "30m" or "1h30m"',
  ),
  scheduleLabel(
    OVERLAP_LABEL,
    'Sets what happens if the previous run has not ended.',
    (value) => OVERLAP_POLICIES.some((policy) => policy === value),
    'one of "skip", "queue", "replace"',
  ),
  scheduleLabel(
    MISSED_LABEL,
    'Sets whether a missed run starts late.',
    (value) => parseLateness(value) !== undefined,
    '"run", "skip" or a duration of at least a minute, such as "2h"',
  ),
] as const

function scheduleLabel(
  label: string,
  effect: string,
  test: (value: string) => boolean,
  expected: string,
) {
  return {
    label,
    effect,
    accepts: (value: string) => test(unquoted(value).toLowerCase()),
    expected,
  }
}

/** In a stack file, `- skein.schedule="0 3 * * *"` makes the quotes part of the value. */
export function unquoted(value: string): string {
  return value
    .trim()
    .replace(/^(["'])(.*)\1$/s, '$2')
    .trim()
}

function isExpression(value: string): boolean {
  if (value === SCHEDULE_OFF) return true
  if (/^@(yearly|annually|monthly|weekly|daily|midnight|hourly)$/.test(value)) return true
  return value.length <= EXPRESSION_LENGTH_MAX && /^[\w*/,#-]+(\s+[\w*/,#-]+){4,5}$/.test(value)
}

function isTimezone(timeZone: string): boolean {
  try {
    return new Intl.DateTimeFormat('en-US', { timeZone }).resolvedOptions().timeZone !== ''
  } catch (error) {
    if (error instanceof RangeError) return false
    throw error
  }
}

function parseLateness(value: string): number | undefined {
  if (value === 'run') return Infinity
  const latenessMs = value === 'skip' ? ON_TIME_MS : parseDuration(value) / NS_PER_MS
  return latenessMs >= ON_TIME_MS ? latenessMs : undefined
}

/**
 * Returns the template of a service's tasks. A scheduled job without a restart policy is not
 * retried, because the usual endless retries would keep a failed run from ever ending.
 */
export function effectiveTemplate({ Labels: labels, TaskTemplate }: ServiceSpec): TaskSpec {
  if (!hasSchedule(labels) || Object.keys(TaskTemplate.RestartPolicy ?? {}).length > 0)
    return TaskTemplate
  return { ...TaskTemplate, RestartPolicy: { Condition: 'none' } }
}
