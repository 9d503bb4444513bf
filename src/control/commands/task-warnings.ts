/** Warnings for options of a service that Skein does not support; the service runs without them. */
import { requiredRelease } from '../../store/features.ts'
import type { Features, Feature } from '../../store/features.ts'
import { logBytesMax } from '../../store/specs/log-driver.ts'
import { WINDOW_ATTEMPTS_MAX, firstRestarts } from '../../store/specs/restart-policy.ts'
import { labelWarnings } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { pinWarnings } from '../volumes/volume-notices.ts'

/** Drivers of Docker whose logs `service logs` can read, and the one that keeps none. */
const LOG_DRIVERS: ReadonlySet<string> = new Set(['', 'json-file', 'local', 'none'])

/** Options of the log drivers that say how Docker stores what Skein stores in its own way. */
const LOG_OPTIONS: ReadonlySet<string> = new Set([
  'max-size',
  'max-file',
  'compress',
  'mode',
  'max-buffer-size',
])

/** Warnings for a user who creates or updates the service. */
export function taskWarnings(spec: ServiceSpec, available: Features): readonly string[] {
  const { TaskTemplate: task, Networks = [] } = spec
  const { Seccomp: seccomp, AppArmor: armor } = task.ContainerSpec.Privileges ?? {}
  const { GenericResources: resources = [] } = task.Resources?.Reservations ?? {}
  const networks = [...(task.Networks ?? []), ...Networks]
  const runtime = task.Runtime || 'container'
  const isAttachment = task.NetworkAttachmentSpec !== undefined
  return [
    ...labelWarnings(spec),
    ...pinWarnings(spec),
    ...logWarnings(task.LogDriver),
    ...when(
      resources.length > 0 && !available.genericResources,
      `generic resources: tasks are placed as if none were reserved ${untilUpgraded('genericResources')}`,
    ),
    ...when(
      resources.some(({ NamedResourceSpec }) => NamedResourceSpec !== undefined),
      'generic resources with a name: not supported; reserve a number of them',
    ),
    ...windowWarning(task.RestartPolicy, available),
    ...when(
      runtime !== 'container' || task.PluginSpec !== undefined || isAttachment,
      'plugins and network attachments as services: not supported; tasks are containers',
    ),
    ...when(
      networks.some(({ DriverOpts = {} }) => Object.keys(DriverOpts).length > 0),
      'driver options of a network that a service is on: not supported',
    ),
    ...when(
      networks.some(({ Aliases }) => (Aliases ?? []).some((alias) => alias.includes('{{'))),
      'templates in network aliases: not supported, as in Docker; the alias is what it says',
    ),
    ...modeWarning('seccomp', seccomp?.Mode, ['unconfined', 'custom']),
    ...modeWarning('AppArmor', armor?.Mode, ['disabled']),
  ]
}

function untilUpgraded(feature: Feature): string {
  return `until all nodes have Skein ${requiredRelease(feature)} or later`
}

function when(isSo: boolean, text: string): readonly string[] {
  return isSo ? [text] : []
}

function windowWarning(policy: TaskSpec['RestartPolicy'], available: Features): readonly string[] {
  const { MaxAttempts: attempts = 0, Window: window = 0 } = policy ?? {}
  if (attempts === 0 || window === 0 || firstRestarts(policy, available) !== undefined) return []
  const reason = available.restartWindow
    ? `with more than ${WINDOW_ATTEMPTS_MAX} attempts`
    : untilUpgraded('restartWindow')
  return [`restart window: all restarts of a task count as attempts ${reason}`]
}

/** Of a service, or of the swarm's defaults. */
export function logWarnings(driver: TaskSpec['LogDriver']): readonly string[] {
  const { Name: name = '', Options: options = {} } = driver ?? {}
  if (!LOG_DRIVERS.has(name)) {
    return [
      `log driver ${name}: not supported; logs stay on the nodes, where service logs reads them`,
    ]
  }
  const unknown = Object.keys(options).filter((option) => !LOG_OPTIONS.has(option))
  return [
    ...unknown.map((option) => `log option ${option}: not supported`),
    ...when(Number.isNaN(logBytesMax(driver)), 'log options max-size and max-file: not a size'),
  ]
}

/** Supported are Docker's default and `others`. */
function modeWarning(
  module: string,
  mode: string | undefined,
  others: readonly string[],
): readonly string[] {
  const isKnown = ['', 'default', ...others].includes(mode?.toLowerCase() ?? '')
  return when(!isKnown, `${module} mode ${mode}: not supported; the default profile is used`)
}
