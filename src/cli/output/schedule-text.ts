/** Describes a scheduled job's next run and its past ones. */
import type { RunJson, ScheduleJson } from '../../api/services/schedule-json.ts'
import { formatGoDuration, durationText } from '../../formats/quantity.ts'
import { SCHEDULE_OFF } from '../../store/specs/job-schedule.ts'

const SECOND_MS = 1000

/** Returns a short phrase such as `next run in 3 hours`. */
export function nextRunText(schedule: ScheduleJson, nowMs: number): string {
  if (schedule.Expression === SCHEDULE_OFF) return 'schedule off'
  if (schedule.Obstacle !== undefined) return 'schedule blocked'
  if (schedule.Waiting !== undefined) return 'waiting for a dependency'
  const untilMs = Date.parse(schedule.QueuedRun ?? schedule.NextRun ?? '') - nowMs
  return untilMs > 0 ? `next run in ${durationText(untilMs).toLowerCase()}` : 'next run pending'
}

/** Returns a sentence with the job's schedule and its next run. */
export function scheduleLine(name: string, schedule: ScheduleJson, nowMs: number): string {
  const { Expression, Timezone, NextRun, QueuedRun, Obstacle, Waiting } = schedule
  if (Expression === SCHEDULE_OFF) return `Job ${name} runs only with: skein service run ${name}`
  const subject = `Job ${name} runs at "${Expression}" (${Timezone})`
  if (Obstacle !== undefined) return `${subject}, but ${Obstacle}`
  if (Waiting !== undefined) return `${subject}; a run is waiting, because ${Waiting.Reason}`
  if (QueuedRun !== undefined) return `${subject}; next run as soon as the previous one has ended`
  const time = NextRun === undefined ? '' : `, at ${localTime(NextRun, Timezone)}`
  return `${subject}; ${nextRunText(schedule, nowMs)}${time}`
}

/** Returns one line for each run, newest first, with times in the schedule's zone. */
export function runLines({ Runs, Timezone, Obstacle }: ScheduleJson): string[] {
  // The obstacle may be that the zone is invalid.
  const zone = Obstacle === undefined ? Timezone : 'UTC'
  return Runs.map((run) => {
    const time = localTime(run.ScheduledAt ?? run.StartedAt ?? '', zone)
    return `  ${time}  ${run.State.replace('-', ' ').padEnd(9)}  ${runDetails(run)}`.trimEnd()
  })
}

function runDetails({ ScheduledAt, StartedAt, EndedAt, Message, Count = 1 }: RunJson): string {
  const lateMs = Date.parse(StartedAt ?? '') - Date.parse(ScheduledAt ?? '')
  const tookMs = Date.parse(EndedAt ?? '') - Date.parse(StartedAt ?? '')
  const details = [
    ScheduledAt === undefined && 'started manually',
    lateMs >= SECOND_MS && `started ${secondsText(lateMs)} late`,
    tookMs >= 0 && `took ${secondsText(tookMs)}`,
    Count > 1 && `${Count} runs in a row`,
    Message,
  ]
  return details.filter(Boolean).join('; ')
}

function secondsText(durationMs: number): string {
  return formatGoDuration(Math.round(durationMs / SECOND_MS) * 1e9)
}

/** The Swedish locale writes dates in ISO order, but with a short hour and a typographic minus. */
export function localTime(time: string, timeZone: string): string {
  const text = new Date(time).toLocaleString('sv-SE', { timeZone, timeZoneName: 'short' })
  return text.replace(/ (\d):/, ' 0$1:').replace('\u2212', '-')
}
