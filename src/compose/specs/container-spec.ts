/** What runs in the containers of a service, as the API takes it. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, HealthcheckSpec } from '../../store/specs/spec.ts'
import { configReferences, resolveFileObject, secretReferences } from '../file-references.ts'
import type { StackContext } from '../file-references.ts'
import { mountSpec } from './mount-spec.ts'
import { PathError } from '../problem.ts'
import type { Path } from '../problem.ts'
import type { Service } from '../schema.ts'
import { stackLabels } from '../stack-names.ts'
import { withoutEmpty } from './without-empty.ts'

/** @throws PathError */
export function containerSpec(service: Service, context: StackContext, path: Path): ContainerSpec {
  const environment = Object.entries(service.environment ?? {})
  return {
    Image: taggedImage(service.image ?? ''),
    Labels: stackLabels(context.name, service.labels),
    ...withoutEmpty({
      Command: service.entrypoint,
      Args: service.command,
      Env: environment
        .map(([name, value]) => (value === null ? name : `${name}=${value}`))
        .toSorted(),
      Groups: service.group_add,
      Mounts: service.volumes?.map((mount, index) =>
        mountSpec(mount, { ...context, path: [...path, 'volumes', index] }),
      ),
      Hosts: service.extra_hosts?.map(hostLine),
      Secrets: secretReferences(service, context, path),
      Configs: configReferences(service, context, path),
      Ulimits: ulimits(service),
      CapabilityAdd: capabilities(service.cap_add),
      CapabilityDrop: droppedCapabilities(service),
    }),
    ...settings(service),
    ...withoutUndefined({
      Healthcheck: healthcheck(service, path),
      DNSConfig: dnsConfig(service),
    }),
    Privileges: { NoNewPrivileges: false, ...credentialSpec(service, context, path) },
  }
}

/** What the API has under another name only. */
function settings(service: Service): Partial<ContainerSpec> & { readonly Isolation?: string } {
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

/** A name without a tag means `latest`, and is sent with it. */
function taggedImage(image: string): string {
  const isWhole = image.includes('@') || /:[^/]*$/.test(image) || /^[0-9a-f]{64}$/.test(image)
  return isWhole ? image : `${image}:latest`
}

/** `name:address` as a line of `/etc/hosts`. */
function hostLine(entry: string): string {
  const [name = '', ...address] = entry.split(':')
  return `${address.join(':')} ${name}`
}

function ulimits({ ulimits: limits = {} }: Service): NonNullable<ContainerSpec['Ulimits']> {
  return Object.entries(limits)
    .map(([Name, { single, soft = 0, hard = 0 }]) => {
      return { Name, Soft: single ?? soft, Hard: single ?? hard }
    })
    .toSorted((a, b) => (a.Name < b.Name ? -1 : 1))
}

/** `NET_ADMIN` as `CAP_NET_ADMIN`; `ALL` stands alone. */
function capabilities(names: readonly string[] = []): readonly string[] {
  const full = names.map((name) => {
    const upper = name.trim().toUpperCase()
    return upper === 'ALL' || upper.startsWith('CAP_') ? upper : `CAP_${upper}`
  })
  return full.includes('ALL') ? ['ALL'] : [...new Set(full)].toSorted()
}

/** Adding counts more than dropping. */
function droppedCapabilities({ cap_add: add, cap_drop: drop }: Service): readonly string[] {
  const added = capabilities(add)
  return capabilities(drop).filter((name) => !added.includes(name))
}

function healthcheck({ healthcheck: check }: Service, path: Path): HealthcheckSpec | undefined {
  if (check === undefined) return undefined
  if (check.disable === true) {
    if ((check.test ?? []).length === 0) return { Test: ['NONE'] }
    throw new PathError([...path, 'healthcheck'], 'has both "test" and "disable": keep one')
  }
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

/** Accounts of Windows domains; Linux has none, and the daemon says so. */
function credentialSpec(
  { credential_spec: given }: Service,
  context: StackContext,
  path: Path,
): { readonly CredentialSpec?: object } {
  if (given === undefined) return {}
  const { config = '', file = '', registry = '' } = given
  const at = [...path, 'credential_spec']
  if ([config, file, registry].filter((one) => one !== '').length !== 1) {
    throw new PathError(at, 'needs one of config, file and registry')
  }
  const id = config === '' ? '' : resolveFileObject(config, 'configs', { context, path: at }).id
  return { CredentialSpec: { Config: id, File: file, Registry: registry } }
}
