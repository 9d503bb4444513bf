/**
 * Converts standalone containers to Docker's API format. Source: recording 054 of `npm run
 * compare`.
 */
import { join } from 'node:path'
import type { Endpoint, HostPortRequest } from '../../network/local/local-network.ts'
import type { StandaloneContainerState } from '../../runtime/standalone-container.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { NodeContainer } from './container-ports.ts'
import { elapsedText } from '../system/elapsed.ts'
import { withExposed } from './task-container-json.ts'

/** Go's zero time, which stands for an unknown time. */
const NO_TIME = '0001-01-01T00:00:00Z'

/** Default size of a container's /dev/shm. */
const SHM_BYTES_DEFAULT = 64 * 1024 * 1024

type StandaloneContainer = NodeContainer & { readonly local: StandaloneContainerState }

export function isStandalone(container: NodeContainer): container is StandaloneContainer {
  return container.local !== undefined
}

/** Builds one entry of `GET /containers/json`. */
export function standaloneListJson(
  container: StandaloneContainer,
  nowMs: number,
): {
  readonly Image: string
  readonly [field: string]: unknown
} {
  const { id, name, task, local } = container
  const { Labels, Mounts = [], Image } = task.spec.ContainerSpec
  return {
    Id: id,
    Names: [`/${name}`],
    Image,
    ImageID: local.imageId,
    Command: local.command.map(shellQuote).join(' '),
    Created: Math.floor(Date.parse(task.meta.createdAt) / 1000) || 0,
    Ports: portList(local),
    Labels: Labels ?? {},
    State: local.status,
    Status: formatStatus(container, nowMs),
    HostConfig: { NetworkMode: networkMode(local) },
    NetworkSettings: { Networks: networksJson(local) },
    Mounts: Mounts.map(mountJson),
  }
}

/** Quotes a word for the shell, if necessary. */
function shellQuote(word: string): string {
  return /[^\w@%+=:,./-]/.test(word) ? `'${word.replaceAll("'", `'"'"'`)}'` : word
}

/** Formats a status such as `Up 3 minutes (healthy)` or `Exited (0) 2 hours ago`. */
function formatStatus({ local, task }: StandaloneContainer, nowMs: number): string {
  const { startedAt = '', finishedAt = '', exitCode, status } = local
  switch (status) {
    case 'created':
      return 'Created'
    case 'removing':
      return 'Removal In Progress'
    case 'restarting':
      return `Restarting (${exitCode}) ${elapsedText(nowMs - Date.parse(finishedAt))} ago`
    case 'exited':
      return `Exited (${exitCode}) ${elapsedText(nowMs - Date.parse(finishedAt))} ago`
    case 'running': {
      const { health } = task.status
      const suffix = health === 'starting' ? ' (health: starting)' : ` (${health})`
      const since = elapsedText(nowMs - Date.parse(startedAt))
      return `Up ${since}${health === undefined ? '' : suffix}`
    }
    default:
      return status satisfies never
  }
}

function portList(local: StandaloneContainerState): readonly object[] {
  if (local.attachment === undefined) return []
  const published = local.attachment.ports.flatMap((port) =>
    addressesOf(port).map((IP) => ({
      IP,
      PrivatePort: port.containerPort,
      PublicPort: port.hostPort,
      Type: port.protocol,
    })),
  )
  return withExposed(published, exposedPorts(local))
}

function exposedPorts({ image, asked }: StandaloneContainerState): readonly string[] {
  return [...image.exposedPorts, ...Object.keys(asked.config['ExposedPorts'] ?? {})]
}

function addressesOf({ hostAddress }: HostPortRequest): readonly string[] {
  return [hostAddress || '0.0.0.0']
}

function networkMode({ asked }: StandaloneContainerState): unknown {
  return asked.hostConfig['NetworkMode'] || 'default'
}

/** Builds the response of `GET /containers/{id}/json`. */
export function standaloneInspectJson(
  container: StandaloneContainer,
  volumesDirectory: string,
): object {
  const { id, name, task, local } = container
  const [path = '', ...args] = local.command
  const { Mounts = [] } = task.spec.ContainerSpec
  return {
    Id: id,
    Created: task.meta.createdAt,
    Path: path,
    Args: args,
    State: stateJson(container),
    Image: local.imageId,
    Name: `/${name}`,
    RestartCount: local.restartCount,
    Driver: 'overlay2',
    Platform: 'linux',
    HostConfig: hostConfigJson(local),
    Mounts: mountsJson(Mounts, volumesDirectory),
    Config: configJson(container),
    NetworkSettings: networkSettingsJson(local),
  }
}

function stateJson({ local, task }: StandaloneContainer): object {
  const { status, isOutOfMemory, exitCode, startedAt = NO_TIME, finishedAt = NO_TIME } = local
  const { health, container, err = '' } = task.status
  const isRunning = status === 'running'
  return {
    Status: status,
    // Docker's clients also count a container that is waiting to restart as running.
    Running: isRunning || status === 'restarting',
    Paused: false,
    Restarting: status === 'restarting',
    OOMKilled: isOutOfMemory,
    Dead: false,
    Pid: isRunning ? (container?.pid ?? 0) : 0,
    ExitCode: exitCode,
    Error: container === undefined ? err : '',
    StartedAt: startedAt,
    FinishedAt: isRunning ? NO_TIME : finishedAt,
    ...(health !== undefined && { Health: { Status: health, FailingStreak: 0, Log: [] } }),
  }
}

/** Returns the host config as it was requested, with defaults for the omitted fields. */
function hostConfigJson({ asked, restart, network }: StandaloneContainerState): object {
  const { hostConfig: host } = asked
  const ports = network.type === 'networks' ? network.ports : []
  return {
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
    UsernsMode: '',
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
    MemorySwap: 0,
    Ulimits: [],
    AutoRemove: false,
    ...host,
    PidsLimit: host['PidsLimit'] || null,
    MemorySwappiness: host['MemorySwappiness'] === -1 ? null : host['MemorySwappiness'],
    IpcMode: host['IpcMode'] || 'private',
    CgroupnsMode: host['CgroupnsMode'] || 'private',
    Runtime: host['Runtime'] || 'runc',
    ShmSize: host['ShmSize'] || SHM_BYTES_DEFAULT,
    NetworkMode: host['NetworkMode'] || 'default',
    LogConfig: logConfig(host['LogConfig']),
    PortBindings: groupBindings(ports, ({ hostPort, hostPortLast: last }) => {
      if (hostPort === 0) return ''
      return last === undefined ? String(hostPort) : `${hostPort}-${last}`
    }),
    RestartPolicy: { Name: restart.name, MaximumRetryCount: restart.attemptsMax },
  }
}

function logConfig(requested: unknown): object {
  const { Type: type, Config: config } = (requested ?? {}) as { Type?: string; Config?: object }
  return { Type: type || 'json-file', Config: config ?? {} }
}

function configJson({ id, task, local }: StandaloneContainer): object {
  const { asked, image } = local
  const { config } = asked
  const { ContainerSpec: spec } = task.spec
  const {
    Env: containerEnv = [],
    Hostname: hostname,
    User: user,
    Dir: directory,
    Labels: labels,
  } = spec
  const hasEntrypoint = (spec.Command ?? []).length > 0
  const ports = exposedPorts(local)
  return {
    Domainname: '',
    AttachStdin: false,
    AttachStdout: false,
    AttachStderr: false,
    Tty: false,
    OpenStdin: false,
    StdinOnce: false,
    Volumes: null,
    OnBuild: null,
    ...config,
    Hostname: hostname ?? id.slice(0, 12),
    User: user ?? image.user,
    Env: environmentJson(containerEnv, image.env),
    Cmd: spec.Args ?? (hasEntrypoint ? null : image.command),
    Entrypoint: spec.Command ?? (image.entrypoint.length > 0 ? image.entrypoint : null),
    WorkingDir: directory ?? image.workingDirectory,
    Labels: labels ?? {},
    ...(ports.length === 0
      ? {}
      : { ExposedPorts: Object.fromEntries(ports.map((port) => [portKey(port), {}])) }),
  }
}

/** Returns the container's environment, followed by the image's variables that it does not set. */
export function environmentJson(
  containerEnv: readonly string[],
  imageEnv: readonly string[],
): string[] {
  const overridden = new Set(containerEnv.map((entry) => entry.split('=')[0]))
  return [...containerEnv, ...imageEnv.filter((entry) => !overridden.has(entry.split('=')[0]))]
}

function portKey(port: string): string {
  return port.includes('/') ? port : `${port}/tcp`
}

function networkSettingsJson(local: StandaloneContainerState): object {
  const { attachment } = local
  const [first] = attachment?.endpoints ?? []
  const unpublished = Object.fromEntries(exposedPorts(local).map((port) => [portKey(port), null]))
  return {
    Bridge: '',
    SandboxID: '',
    SandboxKey: attachment?.namespace ?? '',
    Ports:
      attachment === undefined
        ? {}
        : {
            ...unpublished,
            ...groupBindings(attachment.ports, ({ hostPort }) => String(hostPort)),
          },
    Gateway: first?.gateway ?? '',
    IPAddress: first?.address ?? '',
    IPPrefixLen: first?.prefixLength ?? 0,
    MacAddress: first?.mac ?? '',
    Networks: networksJson(local),
  }
}

/** Groups host port bindings by container port. */
function groupBindings(
  ports: readonly HostPortRequest[],
  formatHostPort: (port: HostPortRequest) => string,
): Readonly<Record<string, readonly object[]>> {
  const bindings: Record<string, object[]> = {}
  for (const port of ports) {
    const HostPort = formatHostPort(port)
    const found = addressesOf(port).map((HostIp) => ({ HostIp, HostPort }))
    const key = `${port.containerPort}/${port.protocol}`
    bindings[key] = [...(bindings[key] ?? []), ...found]
  }
  return bindings
}

/** Returns the networks that the container is on, or will join when it starts, keyed by name. */
function networksJson({ network, attachment, networkNames }: StandaloneContainerState): object {
  if (network.type === 'none' || network.type === 'host') return { [network.type]: endpointJson() }
  if (network.type === 'container') return {}
  return Object.fromEntries(
    network.endpoints.map((requested) => {
      const found = attachment?.endpoints.find((endpoint) => endpoint.network === requested.network)
      const json = {
        ...endpointJson(found),
        NetworkID: requested.network,
        Aliases: requested.aliases ?? null,
      }
      return [networkNames[requested.network] ?? requested.network, json]
    }),
  )
}

function endpointJson(endpoint?: Endpoint): object {
  return {
    IPAMConfig: null,
    Links: null,
    Aliases: null,
    DriverOpts: null,
    EndpointID: '',
    NetworkID: endpoint?.network ?? '',
    Gateway: endpoint?.gateway ?? '',
    IPAddress: endpoint?.address ?? '',
    IPPrefixLen: endpoint?.prefixLength ?? 0,
    IPv6Gateway: '',
    GlobalIPv6Address: '',
    GlobalIPv6PrefixLen: 0,
    MacAddress: endpoint?.mac ?? '',
  }
}

/** Formats mounts for `inspect`, where the source of a named volume is its directory. */
export function mountsJson(mounts: readonly MountSpec[], volumesDirectory: string): object[] {
  return mounts.map((mount) => {
    if (mount.Type !== 'volume' || !mount.Source) return mountJson(mount)
    return { ...mountJson(mount), Source: join(volumesDirectory, mount.Source) }
  })
}

/** Formats a mount for the container list. */
export function mountJson(mount: MountSpec): object {
  const { Type, Source = '', Target, ReadOnly, BindOptions: bind } = mount
  return {
    Type,
    ...(Type === 'volume' && { Name: Source, Driver: 'local' }),
    Source: Type === 'tmpfs' ? '' : Source,
    Destination: Target,
    Mode: '',
    RW: ReadOnly !== true,
    Propagation: Type === 'bind' ? (bind?.Propagation ?? 'rprivate') : '',
  }
}
