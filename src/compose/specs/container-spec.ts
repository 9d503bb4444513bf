/** Converts a service in a stack file to the API's container spec. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, HealthcheckSpec } from '../../store/specs/spec.ts'
import { configReferences, resolveSecretOrConfig, secretReferences } from '../file-references.ts'
import type { StackContext } from '../file-references.ts'
import { buildMountSpec } from './mount-spec.ts'
import { relabelLabels, selinuxPrivileges } from './security-options.ts'
import { PathError, type Path } from '../errors.ts'
import type { Service } from '../schema.ts'
import { stackLabels } from '../stack-names.ts'
import { withoutEmpty } from './without-empty.ts'

/** @throws PathError */
export function buildContainerSpec(
  service: Service,
  context: StackContext,
  path: Path,
): ContainerSpec {
  const environment = Object.entries(service.environment ?? {})
  return {
    Image: taggedImage(service.image ?? ''),
    Labels: stackLabels(context.name, { ...relabelLabels(service), ...service.labels }),
    ...withoutEmpty({
      ...commandLine(service),
      Env: environment
        .map(([name, value]) => (value === null ? name : `${name}=${value}`))
        .toSorted(),
      Groups: service.group_add,
      Mounts: service.volumes?.map((mount, index) =>
        buildMountSpec(mount, { ...context, path: [...path, 'volumes', index] }),
      ),
      Hosts: service.extra_hosts?.map(hostLine),
      Secrets: secretReferences(service, context, path),
      Configs: configReferences(service, context, path),
      Ulimits: buildUlimits(service.ulimits),
      CapabilityAdd: normaliseCapabilities(service.cap_add),
      CapabilityDrop: droppedCapabilities(service),
    }),
    ...simpleSettings(service),
    ...withoutUndefined({
      Healthcheck: buildHealthcheck(service),
      DNSConfig: dnsConfig(service),
    }),
    Privileges: {
      NoNewPrivileges: false,
      ...selinuxPrivileges(service),
      ...credentialSpec(service, context, path),
    },
  }
}

/**
 * An empty entrypoint removes the image's. The API treats an empty `Command` as unset, so the
 * command is sent as the entrypoint.
 */
function commandLine({
  entrypoint,
  command = [],
}: Service): Pick<ContainerSpec, 'Command' | 'Args'> {
  if (entrypoint?.join('') === '') return { Command: command }
  return { Command: entrypoint ?? [], Args: command }
}

/** Copies the settings that need no conversion. */
function simpleSettings(
  service: Service,
): Partial<ContainerSpec> & { readonly Isolation?: string } {
  return {
    ...withoutEmpty({
      Hostname: service.hostname,
      Dir: service.working_dir,
      User: service.user,
      StopSignal: service.stop_signal,
      TTY: service.tty,
      OpenStdin: service.stdin_open,
      ReadOnly: service.read_only,
      Isolation: service.isolation,
      Sysctls: service.sysctls,
      OomScoreAdj: service.oom_score_adj,
    }),
    ...withoutUndefined({ Init: service.init, StopGracePeriod: service.stop_grace_period }),
  }
}

/** Adds the `latest` tag to an image that has no tag or digest. */
export function taggedImage(image: string): string {
  const isQualified = image.includes('@') || /:[^/]*$/.test(image) || /^[0-9a-f]{64}$/.test(image)
  return isQualified ? image : `${image}:latest`
}

/** Converts `name:address` to an `/etc/hosts` line. */
function hostLine(entry: string): string {
  const [name = '', ...address] = entry.split(':')
  return `${address.join(':')} ${name}`
}

export function buildUlimits(
  limits: Service['ulimits'] = {},
): NonNullable<ContainerSpec['Ulimits']> {
  return Object.entries(limits)
    .map(([Name, { single, soft = 0, hard = 0 }]) => {
      return { Name, Soft: single ?? soft, Hard: single ?? hard }
    })
    .toSorted((a, b) => (a.Name < b.Name ? -1 : 1))
}

/** Normalises `NET_ADMIN` to `CAP_NET_ADMIN`. `ALL` replaces all other names. */
function normaliseCapabilities(names: readonly string[] = []): readonly string[] {
  const full = names.map((name) => {
    const upper = name.trim().toUpperCase()
    return upper === 'ALL' || upper.startsWith('CAP_') ? upper : `CAP_${upper}`
  })
  return full.includes('ALL') ? ['ALL'] : [...new Set(full)].toSorted()
}

/** If a capability is both added and dropped, adding takes precedence. */
function droppedCapabilities({ cap_add: add, cap_drop: drop }: Service): readonly string[] {
  const added = normaliseCapabilities(add)
  return normaliseCapabilities(drop).filter((name) => !added.includes(name))
}

function buildHealthcheck({ healthcheck: check }: Service): HealthcheckSpec | undefined {
  if (check === undefined) return undefined
  if (check.disable === true) return { Test: ['NONE'] }
  return withoutEmpty({
    Test: check.test,
    Interval: check.interval,
    Timeout: check.timeout,
    Retries: check.retries,
    StartPeriod: check.start_period,
    StartInterval: check.start_interval,
  })
}

function dnsConfig({ dns, dns_search, dns_opt }: Service): ContainerSpec['DNSConfig'] {
  const config = withoutEmpty({ Nameservers: dns, Search: dns_search, Options: dns_opt })
  return Object.keys(config).length === 0 ? undefined : config
}

/**
 * Credential specs are for Windows domain accounts. They are passed on, and the daemon reports that
 * Linux does not support them.
 */
function credentialSpec(
  { credential_spec: spec }: Service,
  context: StackContext,
  path: Path,
): { readonly CredentialSpec?: object } {
  if (spec === undefined) return {}
  const { config = '', file = '', registry = '' } = spec
  const specPath = [...path, 'credential_spec']
  if ([config, file, registry].filter((value) => value !== '').length !== 1) {
    throw new PathError(specPath, 'must have exactly one of config, file or registry')
  }
  const id =
    config === '' ? '' : resolveSecretOrConfig(config, 'configs', { context, path: specPath }).id
  return { CredentialSpec: { Config: id, File: file, Registry: registry } }
}
