/** Warnings about service options that Skein does not support. The service runs without them. */
import { requiredRelease, type Features, type Feature } from '../../store/features.ts'
import { AFTER_LABEL, jobDependencies } from '../../store/specs/job-dependencies.ts'
import { SCHEDULE_LABEL, hasSchedule } from '../../store/specs/job-schedule.ts'
import { JOURNALD, maxLogBytes } from '../../store/specs/log-driver.ts'
import { logTagWarnings } from '../../store/specs/log-tag.ts'
import { WINDOW_ATTEMPTS_MAX, initialRestarts } from '../../store/specs/restart-policy.ts'
import { labelWarnings } from '../../store/specs/label-warnings.ts'
import { DISABLED_MODES } from '../../store/specs/security-modes.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { rebalanceWarnings } from '../services/rebalance-eligibility.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { ADDRESS_OPTIONS } from '../../store/specs/single-host.ts'

/** Docker's log drivers that `service logs` can read, plus `none`. */
const LOG_DRIVERS: ReadonlySet<string> = new Set(['', 'json-file', 'local', JOURNALD, 'none'])

/** Log options that control how Docker stores logs. Skein accepts them but uses its own storage. */
const LOG_OPTIONS: ReadonlySet<string> = new Set([
  'max-size',
  'max-file',
  'compress',
  'mode',
  'max-buffer-size',
])

/** The limits apply to the log that is also kept on the node. */
const JOURNALD_OPTIONS: ReadonlySet<string> = new Set(['tag', 'max-size', 'max-file'])

/** Returns the warnings for a service that is being created or updated. */
export function taskWarnings(spec: ServiceSpec, available: Features): readonly string[] {
  const { TaskTemplate: task, Networks = [] } = spec
  const { Seccomp: seccomp, AppArmor: appArmor } = task.ContainerSpec.Privileges ?? {}
  const { GenericResources: resources = [] } = task.Resources?.Reservations ?? {}
  const networks = [...(task.Networks ?? []), ...Networks]
  const runtime = task.Runtime || 'container'
  const isAttachment = task.NetworkAttachmentSpec !== undefined
  return [
    ...labelWarnings(spec),
    ...rebalanceWarnings(spec),
    ...dependencyWarning(spec, available),
    ...logWarnings(task.LogDriver),
    ...warnIf(
      task.LogDriver?.Name === JOURNALD && !available.journald,
      `log driver journald: nodes with a release before ${requiredRelease('journald')} do not ` +
        'forward logs; upgrade them, then replace their tasks with service update --force',
    ),
    ...warnIf(
      resources.length > 0 && !available.genericResources,
      `generic resources: tasks are placed as if none were reserved ${untilUpgraded('genericResources')}`,
    ),
    ...warnIf(
      resources.some(({ NamedResourceSpec }) => NamedResourceSpec !== undefined),
      'named generic resources: not supported; reserve a count instead',
    ),
    ...windowWarning(task.RestartPolicy, available),
    ...warnIf(
      runtime !== 'container' || task.PluginSpec !== undefined || isAttachment,
      'plugins and network attachments as services: not supported; tasks are containers',
    ),
    ...warnIf(
      networks.some(({ DriverOpts = {} }) => Object.keys(DriverOpts).some(isUnknownOption)),
      "driver options on a service's networks: not supported",
    ),
    ...warnIf(
      networks.some(({ Aliases }) => (Aliases ?? []).some((alias) => alias.includes('{{'))),
      'templates in network aliases: not supported, as in Docker; the alias is used literally',
    ),
    ...modeWarning('seccomp', seccomp?.Mode, [...DISABLED_MODES, 'custom']),
    ...modeWarning('AppArmor', appArmor?.Mode, DISABLED_MODES),
  ]
}

function dependencyWarning(
  { Labels: labels }: ServiceSpec,
  available: Features,
): readonly string[] {
  if (jobDependencies(labels).length === 0 || labels?.[PER_SITE_LABEL] !== undefined) return []
  if (!hasSchedule(labels))
    return [
      `label ${AFTER_LABEL} has no effect without the label ${SCHEDULE_LABEL} or ${PER_SITE_LABEL}`,
    ]
  return warnIf(
    !available.jobDependencies,
    `scheduled runs do not wait for their dependencies ${untilUpgraded('jobDependencies')}`,
  )
}

function untilUpgraded(feature: Feature): string {
  return `until all nodes have Skein ${requiredRelease(feature)} or later`
}

function warnIf(condition: boolean, text: string): readonly string[] {
  return condition ? [text] : []
}

function windowWarning(policy: TaskSpec['RestartPolicy'], available: Features): readonly string[] {
  const { MaxAttempts: attempts = 0, Window: window = 0 } = policy ?? {}
  if (attempts === 0 || window === 0 || initialRestarts(policy, available) !== undefined) return []
  const reason = available.restartWindow
    ? `when more than ${WINDOW_ATTEMPTS_MAX} attempts are allowed`
    : untilUpgraded('restartWindow')
  return [`restart window: all restarts of a task count as attempts ${reason}`]
}

/** Returns warnings about a service's log driver or the swarm's default log driver. */
export function logWarnings(driver: TaskSpec['LogDriver']): readonly string[] {
  const { Name: name = '', Options: options = {} } = driver ?? {}
  if (!LOG_DRIVERS.has(name)) {
    return [
      `log driver ${name}: not supported; logs are kept on the nodes and can be read with service logs`,
    ]
  }
  const isJournal = name === JOURNALD
  const known = isJournal ? JOURNALD_OPTIONS : LOG_OPTIONS
  // conmon waits for a journal that is behind, which is Docker's default mode.
  const unknown = Object.entries(options).flatMap(([option, value]) =>
    known.has(option) || (option === 'mode' && value === 'blocking') ? [] : option,
  )
  return [
    ...(isJournal ? logTagWarnings(options['tag']) : []),
    ...unknown.map((option) => `log option ${option}: not supported`),
    ...warnIf(
      Number.isNaN(maxLogBytes(driver)),
      'log options max-size and max-file: not a valid size and count',
    ),
  ]
}

/** Warns about a seccomp or AppArmor mode that is neither Docker's default nor in `supported`. */
function modeWarning(
  module: string,
  mode: string | undefined,
  supported: readonly string[],
): readonly string[] {
  const isKnown = ['', 'default', ...supported].includes(mode?.toLowerCase() ?? '')
  return warnIf(!isKnown, `${module} mode ${mode}: not supported; the default profile is used`)
}

function isUnknownOption(option: string): boolean {
  return option !== ADDRESS_OPTIONS.ipv4 && option !== ADDRESS_OPTIONS.ipv6
}
