/** Builds a container's `HostConfig`, the settings that depend on the host. */
import { memoryAndSwapBytes } from '../../runtime/standalone-container.ts'
import type { StandaloneContainerState } from '../../runtime/standalone-container.ts'
import { logDriverOf } from '../../store/specs/log-driver.ts'
import { cdiNames, isCdiName } from '../../store/specs/device-options.ts'
import type { RunOptions, ContainerSpec } from '../../store/specs/spec.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { ContainerDetails } from '../../containers/inspector-interfaces.ts'
import { groupBindings, taskBindings } from './port-json.ts'
import { withoutDiscardedLimits } from './schemas/container-limits.ts'
import { parseLink } from './schemas/container-network.ts'

/** Default size of a container's /dev/shm. */
const SHM_BYTES_DEFAULT = 64 * 1024 * 1024

/** The values of the fields that a request omits. */
const DEFAULTS = {
  Binds: null,
  ContainerIDFile: '',
  VolumeDriver: '',
  VolumesFrom: null,
  CapAdd: null,
  CapDrop: null,
  Dns: [],
  DnsOptions: [],
  DnsSearch: [],
  ExtraHosts: null,
  GroupAdd: null,
  Links: null,
  OomScoreAdj: 0,
  PidMode: '',
  Privileged: false,
  PublishAllPorts: false,
  ReadonlyRootfs: false,
  SecurityOpt: null,
  UTSMode: '',
  Cgroup: '',
  Isolation: '',
  CpuShares: 0,
  Memory: 0,
  NanoCpus: 0,
  CgroupParent: '',
  BlkioWeight: 0,
  CpuPeriod: 0,
  CpuQuota: 0,
  CpusetCpus: '',
  CpusetMems: '',
  Devices: [],
  DeviceCgroupRules: null,
  DeviceRequests: null,
  MemoryReservation: 0,
  Ulimits: [],
  AutoRemove: false,
  ConsoleSize: [0, 0],
  BlkioWeightDevice: null,
  BlkioDeviceReadBps: null,
  BlkioDeviceWriteBps: null,
  BlkioDeviceReadIOps: null,
  BlkioDeviceWriteIOps: null,
  CpuRealtimePeriod: 0,
  CpuRealtimeRuntime: 0,
  OomKillDisable: false,
  CpuCount: 0,
  CpuPercent: 0,
  IOMaximumIOps: 0,
  IOMaximumBandwidth: 0,
}

type HostConfig = Readonly<Record<string, unknown>>

/** Most values are those of the request that created the container. */
type HostConfigJson = { readonly [Field in keyof typeof DEFAULTS]?: unknown }

/** Returns the host config that is in effect, with defaults for the omitted fields. */
export function hostConfigJson(
  container: NodeContainer,
  details: ContainerDetails,
): HostConfigJson {
  const { task, local } = container
  const host = local === undefined ? taskHostConfig(task, details) : standaloneHostConfig(local)
  const { maskedPaths = [], readonlyPaths = [] } = details.security ?? {}
  const json = {
    ...DEFAULTS,
    ...host,
    UsernsMode: task.spec.RunOptions?.userns === 'host' ? 'host' : '',
    MemorySwap: host['MemorySwap'] || memoryAndSwapBytes(task.spec.Resources),
    PidsLimit: host['PidsLimit'] || null,
    MemorySwappiness: host['MemorySwappiness'] === -1 ? null : (host['MemorySwappiness'] ?? null),
    IpcMode: host['IpcMode'] || 'private',
    ...runtimeJson(host, details),
    ShmSize: host['ShmSize'] || SHM_BYTES_DEFAULT,
    NetworkMode: networkMode(container),
    Links: defaultNetworkLinks(container),
    LogConfig: logConfig(task),
    MaskedPaths: nullIfEmpty(maskedPaths),
    ReadonlyPaths: nullIfEmpty(readonlyPaths),
  }
  const { enforcedLimits } = details
  return enforcedLimits === undefined ? json : withoutDiscardedLimits(json, enforcedLimits)
}

/** Reports what the node really uses, which a request cannot always choose. */
function runtimeJson(host: HostConfig, details: ContainerDetails) {
  const { runtime = host['Runtime'] || 'runc', hasCgroupNamespaces = true } = details
  const CgroupnsMode = hasCgroupNamespaces ? host['CgroupnsMode'] || 'private' : 'host'
  return { CgroupnsMode, Runtime: runtime }
}

export function networkMode({ task, local }: NodeContainer): unknown {
  if (local === undefined) return isOnHostNetwork(task) ? 'host' : 'default'
  return local.asked.hostConfig['NetworkMode'] || 'default'
}

/** Lists the links on the default network as `/NAME:/CONTAINER/ALIAS`. */
function defaultNetworkLinks(container: NodeContainer): readonly string[] | null {
  const links = container.local?.asked.hostConfig['Links']
  const mode = networkMode(container)
  if (!Array.isArray(links) || (mode !== 'default' && mode !== 'bridge')) return null
  const parsed = links.map((link) => parseLink(String(link)))
  return nullIfEmpty(parsed.map(({ name, alias }) => `/${name}:/${container.name}/${alias}`))
}

function logConfig(task: Task) {
  const driver = logDriverOf(task)
  return { Type: driver?.Name || 'json-file', Config: driver?.Options ?? {} }
}

function standaloneHostConfig({ asked, restart, network }: StandaloneContainerState): HostConfig {
  const ports = network.type === 'networks' ? network.ports : []
  return {
    ...asked.hostConfig,
    PortBindings: groupBindings(ports, ({ hostPort, hostPortLast: last }) => {
      if (hostPort === 0) return ''
      return last === undefined ? String(hostPort) : `${hostPort}-${last}`
    }),
    RestartPolicy: { Name: restart.name, MaximumRetryCount: restart.attemptsMax },
  }
}

/** Expresses a task's spec as the options that `docker run` would need for the same container. */
function taskHostConfig(task: Task, { settings }: ContainerDetails): HostConfig {
  const { ContainerSpec: container, Resources: resources = {} } = task.spec
  const { MemoryBytes = 0, NanoCPUs = 0, Pids } = resources.Limits ?? {}
  const { Nameservers = null, Options = null, Search = null } = container.DNSConfig ?? {}
  const mounts = settings?.mounts ?? container.Mounts ?? []
  return {
    PortBindings: groupBindings(taskBindings(task), ({ hostPort }) => String(hostPort)),
    // The service restarts its tasks, not the engine.
    RestartPolicy: { Name: '', MaximumRetryCount: 0 },
    Isolation: container.Isolation || 'default',
    Dns: Nameservers,
    DnsOptions: Options,
    DnsSearch: Search,
    ExtraHosts: nullIfEmpty((container.Hosts ?? []).flatMap(toExtraHosts)),
    Memory: MemoryBytes,
    MemorySwappiness: resources.MemorySwappiness,
    NanoCpus: NanoCPUs,
    PidsLimit: Pids,
    ...deviceSettings(task.spec.RunOptions),
    ...kernelSettings(task.spec.RunOptions),
    Mounts: mounts.length === 0 ? undefined : mounts,
    ...processSettings(container),
  }
}

function deviceSettings({ isPrivileged, devices, deviceRules }: RunOptions = {}): HostConfig {
  const DeviceIDs = cdiNames(devices)
  const paths = devices?.filter(({ source }) => !isCdiName(source))
  const Devices = paths?.map(({ source, target, access }) => {
    return { PathOnHost: source, PathInContainer: target, CgroupPermissions: access }
  })
  return {
    Privileged: isPrivileged === true,
    Devices: Devices ?? null,
    ...(DeviceIDs.length > 0 && { DeviceRequests: [{ Driver: 'cdi', Count: 0, DeviceIDs }] }),
    DeviceCgroupRules: deviceRules ?? null,
  }
}

function kernelSettings(options: RunOptions = {}): HostConfig {
  return {
    PidMode: options.processes ?? '',
    IpcMode: options.ipc ?? '',
    UTSMode: options.hasHostName === true ? 'host' : '',
    CgroupnsMode: options.hasHostCgroups === true ? 'host' : '',
    CpuShares: options.limits?.cpuShares ?? 0,
    CpusetCpus: options.limits?.cpus ?? '',
  }
}

function processSettings(container: ContainerSpec): HostConfig {
  return {
    CapAdd: container.CapabilityAdd ?? null,
    CapDrop: container.CapabilityDrop ?? null,
    GroupAdd: container.Groups ?? null,
    OomScoreAdj: container.OomScoreAdj ?? 0,
    ReadonlyRootfs: container.ReadOnly === true,
    SecurityOpt: nullIfEmpty(securityOptions(container.Privileges)),
    Ulimits: container.Ulimits ?? [],
    Sysctls: container.Sysctls,
    Init: container.Init,
  }
}

/** Converts a line of /etc/hosts to one `NAME:ADDRESS` entry per name. */
function toExtraHosts(line: string): readonly string[] {
  const [address, ...names] = line.trim().split(/\s+/)
  return names.map((name) => `${name}:${address}`)
}

function securityOptions(privileges: ContainerSpec['Privileges'] = {}): readonly string[] {
  const { SELinuxContext: context = {}, Seccomp: seccomp = {}, AppArmor: appArmor } = privileges
  const { Disable: isDisabled, ...parts } = context
  const labels = Object.entries(parts).filter(([, value]) => value !== '')
  const seccompValues: Readonly<Record<string, string>> = {
    unconfined: 'unconfined',
    custom: Buffer.from(seccomp.Profile ?? '', 'base64').toString(),
  }
  const seccompValue = seccompValues[seccomp.Mode ?? '']
  return [
    isDisabled === true && 'label=disable',
    ...labels.map(([part, value]) => `label=${part.toLowerCase()}:${value}`),
    seccompValue !== undefined && `seccomp=${seccompValue}`,
    appArmor?.Mode === 'disabled' && 'apparmor=unconfined',
    privileges.NoNewPrivileges === true && 'no-new-privileges=true',
  ].filter((option) => option !== false)
}

/** Go encodes a list that was never filled as null. */
function nullIfEmpty(list: readonly string[]): readonly string[] | null {
  return list.length === 0 ? null : list
}
