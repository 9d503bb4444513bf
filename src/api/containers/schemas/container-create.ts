/** Converts the body of `POST /containers/create` to a `ContainerCreateRequest`. */
import { SwarmError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { assertSignal } from '../../../formats/signals.ts'
import {
  assertConsistentLimits,
  type ContainerChanges,
  type ContainerCreateRequest,
  type StandaloneSettings,
  type SharedNamespace,
} from '../../../runtime/standalone-container.ts'
import { assertNameSettings } from '../../../store/specs/name-settings.ts'
import type { ContainerSpec, TaskSpec } from '../../../store/specs/spec.ts'
import { parseUsernsMode } from '../../../store/specs/user-namespace.ts'
import { containerBody, updateBody, type ContainerBody, type HostConfig } from './container-body.ts'
import { toDevices } from './container-devices.ts'
import { assertLimitsInRange, toKernelLimits, toResources } from './container-limits.ts'
import { parseMounts } from './container-mounts.ts'
import { parseNetworkMode } from './container-network.ts'
import {
  assertSupported,
  parseCgroupParent,
  parseSecurityOptions,
  parseRestartPolicy,
} from './container-validation.ts'
import { isEmpty } from '../../../base/json.ts'
import { decode } from '../../../http/decode.ts'

/** @throws INVALID_ARGUMENT, or UNIMPLEMENTED for features that Skein does not support */
export function decodeContainerCreate(value: unknown, name: string): ContainerCreateRequest {
  const body = decode(containerBody, value)
  const { HostConfig: host = {}, NetworkingConfig: _networking, ...config } = body
  assertSupported(body, host)
  assertLimitsInRange(host)
  const container = containerSpec(body, host)
  assertNameSettings(container)
  if (container.StopSignal !== undefined) assertSignal(container.StopSignal)
  const [height = 0, width = 0] = host.ConsoleSize ?? []
  const request = {
    name,
    spec: {
      ContainerSpec: container,
      Resources: toResources(host),
      ...logDriver(host),
      ...runOptions(host),
    },
    local: {
      ...toStandaloneSettings(host),
      ...(body.StdinOnce === true && { endsInput: true }),
      ...(height > 0 && width > 0 && { consoleSize: { height, width } }),
    },
    network: parseNetworkMode(body, host),
    restart: parseRestartPolicy(host),
    isBrief: host.AutoRemove === true,
    volumesFrom: host.VolumesFrom ?? [],
    asked: { config, hostConfig: host },
  }
  assertConsistentLimits(request)
  return request
}

/** Fields that `update` accepts but that, as in Docker, only `create` can set. */
const FIXED_FIELDS: ReadonlySet<string> = new Set([
  'BlkioDeviceReadBps',
  'BlkioDeviceReadIOps',
  'BlkioDeviceWriteBps',
  'BlkioDeviceWriteIOps',
  'BlkioWeightDevice',
  'DeviceCgroupRules',
  'DeviceRequests',
  'Devices',
  'MemorySwappiness',
  'OomKillDisable',
  'Ulimits',
])

/**
 * Decodes the body of `update`. Omitted fields keep their values.
 * @throws INVALID_ARGUMENT, UNIMPLEMENTED
 */
export function decodeContainerChanges(value: unknown): ContainerChanges {
  const fields = Object.entries(decode(updateBody, value))
  const host: HostConfig = Object.fromEntries(fields.filter(([name]) => !FIXED_FIELDS.has(name)))
  assertSupported({}, host)
  assertLimitsInRange(host)
  if (!isEmpty(host.CgroupParent)) {
    const message = 'CgroupParent: it cannot be changed; create the container again'
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  // The docker CLI sends every field, and uses empty or 0 for those that the user did not set.
  const restart = (host.RestartPolicy?.Name ?? '') === '' ? undefined : parseRestartPolicy(host)
  const given = fields.filter(([name, field]) => !isEmpty(field) || name === 'PidsLimit')
  return {
    restart,
    // Only here does 0 differ from an absent field: like -1, it removes the limit.
    resources: toResources(host.PidsLimit === 0 ? { ...host, PidsLimit: -1 } : host),
    limits: toKernelLimits(host),
    asked: Object.fromEntries(given.filter(([name]) => !FIXED_FIELDS.has(name))),
    ignored: given.flatMap(([name, field]) =>
      FIXED_FIELDS.has(name) && field !== -1 ? [name] : [],
    ),
  }
}

function containerSpec(body: ContainerBody, host: HostConfig): ContainerSpec {
  const { StopTimeout: stopSeconds, Domainname: domain = '', Image = '' } = body
  const sysctls = { ...host.Sysctls, ...(domain === '' ? {} : { 'kernel.domainname': domain }) }
  const fields = {
    ...toCommandSpec(body),
    Labels: body.Labels,
    Hostname: body.Hostname || undefined,
    Env: body.Env,
    Dir: body.WorkingDir || undefined,
    User: body.User || undefined,
    Groups: host.GroupAdd,
    Privileges: parseSecurityOptions(host),
    Init: host.Init,
    StopSignal: body.StopSignal || undefined,
    TTY: body.Tty,
    OpenStdin: body.OpenStdin,
    ReadOnly: host.ReadonlyRootfs,
    Mounts: parseMounts(body, host),
    StopGracePeriod: stopSeconds === undefined ? undefined : stopSeconds * 1e9,
    Healthcheck: body.Healthcheck,
    DNSConfig: {
      ...withoutUndefined({ Nameservers: host.Dns, Search: host.DnsSearch }),
      ...withoutUndefined({ Options: host.DnsOptions }),
    },
    Hosts: host.ExtraHosts?.map(toHostsLine),
    Sysctls: sysctls,
    CapabilityAdd: host.CapAdd === undefined ? undefined : toList(host.CapAdd),
    CapabilityDrop: host.CapDrop === undefined ? undefined : toList(host.CapDrop),
    Ulimits: host.Ulimits,
    OomScoreAdj: host.OomScoreAdj || undefined,
  }
  return { Image, ...withoutUndefined(fields) }
}

/**
 * Converts the entrypoint and command to service spec fields. An empty string as the entrypoint
 * clears both the image's entrypoint and its default arguments.
 */
function toCommandSpec({
  Entrypoint,
  Cmd,
}: ContainerBody): Pick<ContainerSpec, 'Command' | 'Args'> {
  const args = toList(Cmd ?? [])
  const command = toList(Entrypoint ?? [])
  const isReset = command.length === 1 && command[0] === ''
  if (isReset) return { Command: args.slice(0, 1), Args: args.slice(1) }
  return withoutUndefined({
    Command: command.length > 0 ? command : undefined,
    Args: args.length > 0 ? args : undefined,
  })
}

/** Converts `db:10.0.0.5` to a line of /etc/hosts. */
function toHostsLine(entry: string): string {
  const [, name = '', address = ''] = /^([^:=]+)[:=](.+)$/.exec(entry) ?? []
  return `${address.replaceAll(/[[\]]/g, '')}\t${name}`
}

function runOptions({
  Runtime: runtime,
  UsernsMode: mode,
}: HostConfig): Pick<TaskSpec, 'RunOptions'> {
  const options = withoutUndefined({ runtime: runtime || undefined, userns: parseUsernsMode(mode) })
  return isEmpty(options) ? {} : { RunOptions: options }
}

function logDriver({ LogConfig: log }: HostConfig): Pick<TaskSpec, 'LogDriver'> {
  const { Type: Name = '', Config: Options = {} } = log ?? {}
  return Name === '' && Object.keys(Options).length === 0 ? {} : { LogDriver: { Name, Options } }
}

function toStandaloneSettings(host: HostConfig): StandaloneSettings {
  const settings = {
    isPrivileged: host.Privileged,
    devices: toDevices(host),
    deviceRules: host.DeviceCgroupRules,
    shmBytes: host.ShmSize || undefined,
    limits: toKernelLimits(host),
    processes: parseSharedNamespace(host.PidMode),
    ipc: parseSharedNamespace(host.IpcMode),
    hasHostName: host.UTSMode === 'host' || undefined,
    hasHostCgroups: host.CgroupnsMode === 'host' || undefined,
    cgroupParent: parseCgroupParent(host),
    maskedPaths: host.MaskedPaths,
    readonlyPaths: host.ReadonlyPaths,
    annotations: host.Annotations,
  }
  return withoutUndefined(settings)
}

/**
 * Parses `host` or `container:<name>`. Any other mode means a private namespace, and has already
 * been validated by `assertSupported`.
 */
function parseSharedNamespace(mode = ''): SharedNamespace | undefined {
  if (mode === 'host') return 'host'
  return mode.startsWith('container:') ? { container: mode.slice('container:'.length) } : undefined
}

function toList(value: string | readonly string[]): readonly string[] {
  return typeof value === 'string' ? [value] : value
}
