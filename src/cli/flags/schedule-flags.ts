/** The `--schedule*` flags, which only set labels. */
import {
  MISSED_LABEL,
  OVERLAP_LABEL,
  SCHEDULE_LABEL,
  TIMEOUT_LABEL,
  TIMEZONE_LABEL,
} from '../../store/specs/job-schedule.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import type { Flag } from '../parser/command.ts'

const SETTINGS = [
  [SCHEDULE_LABEL, 'cron', 'Run the job on a schedule, such as "0 3 * * *", "@daily" or "off"'],
  [TIMEZONE_LABEL, 'zone', 'Time zone of the schedule, such as Europe/Berlin (default UTC)'],
  [TIMEOUT_LABEL, 'duration', 'Stop a run that takes longer than this (default no limit)'],
  [
    OVERLAP_LABEL,
    'policy',
    'Action if the previous run has not ended ("skip", "queue", "replace") (default "skip")',
  ],
  [
    MISSED_LABEL,
    'policy',
    'Action on a missed run ("run", "skip", or how late it may start) (default "run")',
  ],
] as const

export const SCHEDULE_FLAGS: readonly Flag[] = SETTINGS.map(([label, value, help]) => {
  return { name: flagName(label), kind: 'string', value, help }
})

function flagName(label: string): string {
  return label.split('.').slice(1).join('-')
}

function scheduleLabels(args: Arguments): Labels {
  const given = SETTINGS.filter(([label]) => args.has(flagName(label)))
  return Object.fromEntries(given.map(([label]) => [label, args.text(flagName(label)) ?? '']))
}

export function withScheduleFlags(args: Arguments, spec: ServiceSpec): ServiceSpec {
  const labels = scheduleLabels(args)
  return Object.keys(labels).length === 0
    ? spec
    : { ...spec, Labels: { ...spec.Labels, ...labels } }
}
