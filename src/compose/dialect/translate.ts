/**
 * Rewrites a Compose project as the stack that has the same meaning. The few settings that a stack
 * file cannot express are added to the finished spec by `spec-settings.ts`.
 */
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import type { Path } from '../errors.ts'
import type { Service, Stack } from '../schema.ts'
import { mapValues } from '../specs/resolve-content.ts'
import { withKernelSettings, withLimits, withSecurityOptions, type FileScope } from './kernel.ts'
import { findUnsupported } from './keys.ts'
import { translateNetworks } from './networks.ts'
import { parseSettings, type ComposeService, type Report } from './settings.ts'
import { translateVolumes } from './volumes.ts'
import { STANDBY_LABEL } from '../../store/specs/standby.ts'
import { ownValue } from '../../base/reserved-key.ts'
import { checkSingleNodeKey, withNetworkOwners } from './single-host.ts'

const SWARM_TEMPLATE = /\{\{[^{}]*\.(?:Node|Service|Task)\./

interface Scope extends FileScope {
  readonly report: Report
  /** Includes the services whose profiles are off. */
  readonly declared: Stack['services']
}

export function translateStack(stack: Stack, scope: Scope): Stack {
  const { report } = scope
  checkSingleNodeKey(stack, report)
  for (const [path, { outcome, advice }] of findUnsupported(stack)) {
    if (outcome === 'refused') report.refuse(path, advice)
    else report.notice(path, `ignored; ${advice}`)
  }
  const services = mapValues(
    stack.services,
    ({ credential_spec: _spec, isolation: _isolation, ...written }, name) => {
      const own: Report = {
        refuse: (path, message) => report.refuse(['services', name, ...path], message),
        notice: (path, message) => report.notice(['services', name, ...path], message),
      }
      if (written.entrypoint?.join('') === '' && (written.command ?? []).length === 0) {
        own.refuse(['entrypoint'], 'an empty entrypoint leaves nothing to run; set "command"')
      }
      checkBraces(written, stack, own)
      const limited = withKernelSettings(
        withLimits(parseSettings(withAddresses(written), own), own),
      )
      const service = withImpliedDependencies(withSecurityOptions(limited, scope, own))
      return withLifecycle(withStandbyLabels(service), isAwaited(name, scope.declared))
    },
  )
  const connected = translateNetworks(withNetworkOwners(services, report), stack, report)
  return { ...stack, ...connected, ...translateVolumes(connected.services, stack.volumes, report) }
}

/** Compose skips an empty DNS server, and reads `name=192.0.2.1,[::1]` as two hosts. */
function withAddresses(service: Service): Service {
  const { dns = [], extra_hosts: hosts = [] } = service
  const entries = hosts.flatMap((entry) => {
    const [name, ...addresses] = entry.replace(':', ',').split(',')
    return addresses.length === 0
      ? entry
      : addresses.map((text) => `${name}:${text.replace(/^\[(.*)\]$/, '$1')}`)
  })
  return { ...service, dns: dns.filter(Boolean), extra_hosts: entries }
}

/** Points out Swarm's templates, which are plain text in Compose. */
function checkBraces(service: Service, stack: Stack, report: Report): void {
  if (service['x-skein-templates'] === true) return
  const text = '{{ }} is plain text; to expand it, set "x-skein-templates: true" on the service'
  const check = (path: Path, value: unknown): void => {
    if (SWARM_TEMPLATE.test(String(value))) report.notice(path, text)
  }
  check(['hostname'], service.hostname)
  for (const [name, value] of Object.entries(service.environment ?? {}))
    check(['environment', name], value)
  for (const [index, { source = '', target }] of (service.volumes ?? []).entries()) {
    const volume = ownValue(stack.volumes, source)
    check(['volumes', index], JSON.stringify([source, target, volume]))
    if (volume?.name?.includes('{{')) report.refuse(['volumes', index], `invalid name: ${text}`)
  }
}

/** A service's mode cannot be changed, so it must not depend on which profiles are on. */
function isAwaited(name: string, services: Readonly<Record<string, Service>>): boolean {
  return Object.values(services).some(
    (other) => other.depends_on?.[name]?.condition === 'service_completed_successfully',
  )
}

/**
 * Compose's default is never to restart. After a power cut, that would leave a service down because
 * it started before its database, so the default here is to restart after a failure. An awaited job
 * keeps Compose's default, because the deployment reports its failure.
 */
function withLifecycle(service: ComposeService, isJob: boolean): ComposeService {
  const { restart = '' } = service
  const deploy = { ...service.deploy }
  if (isJob) deploy.mode = deploy.mode?.startsWith('global') ? 'global-job' : 'replicated-job'
  if (restart === 'no' || restart === 'false') deploy.restart_policy ??= { condition: 'none' }
  if (restart === '' && !hasSchedule(deploy.labels)) {
    deploy.restart_policy ??= { condition: isJob ? 'none' : 'on-failure' }
  }
  return { ...service, deploy }
}

/** Compose users write `labels`, which belong to the containers, where these have no effect. */
function withStandbyLabels(service: ComposeService): ComposeService {
  const entries = Object.entries(service.labels ?? {})
  const moved = entries.filter(([label]) => label.startsWith(STANDBY_LABEL))
  if (moved.length === 0) return service
  const labels = Object.fromEntries(entries.filter((entry) => !moved.includes(entry)))
  const serviceLabels = { ...Object.fromEntries(moved), ...service.deploy?.labels }
  return { ...service, labels, deploy: { ...service.deploy, labels: serviceLabels } }
}

/** These are not `required`, because a missing service is reported at the key that names it. */
function withImpliedDependencies(service: ComposeService): ComposeService {
  const { links = [], volumes_from: sources = [] } = service
  const implied = [...links, ...sources].map(
    (entry) => [entry.replace(/:.*/, ''), { required: false }] as const,
  )
  return { ...service, depends_on: { ...Object.fromEntries(implied), ...service.depends_on } }
}
