/**
 * Builds the response of `GET /info`. The docker CLI uses it to learn whether this node is a
 * manager (`Swarm.ControlAvailable`) and which node it is (`Swarm.NodeID`), and prints the rest.
 * Source: `npm run compare`: 001, 201.
 */
import { existsSync, readFileSync } from 'node:fs'
import { release } from 'node:os'
import { wallTimeText } from '../../base/clock.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { logWarnings } from '../../control/commands/task-warnings.ts'
import { stateOf } from '../../containers/container-state.ts'
import type { ListedContainer } from '../containers/container-list-json.ts'
import { lastCopyWarnings } from '../images/image-locations.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents, DaemonSettings } from '../components.ts'
import { CERTIFICATE_EXPIRY_NS, clusterJson, type ClusterJson } from '../swarm/swarm-json.ts'
import { builtinRuntimeName, runtimeNameFor } from '../../store/tables/node-runtimes.ts'
import { runtimeStatus, usableRuntimes } from '../nodes/runtime-labels.ts'
import { driverLabels, linkProblem, genericJson, taskRestriction } from '../nodes/node-json.ts'
import { lockedText } from '../../http/status.ts'
import { DOCKER_VERSION, fieldsUntil } from '../../http/version.ts'
import { LOG_DRIVERS, PLUGINS } from './plugins.ts'
import { tpmJson, type TpmJson } from './tpm-json.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { formatGoDuration } from '../../formats/quantity.ts'
import { JOURNALD } from '../../store/specs/log-driver.ts'
import { managerTarget } from '../../store/specs/manager-target.ts'

export interface InfoJson
  extends
    ReturnType<typeof hostFacts>,
    ReturnType<typeof containerCounts>,
    ReturnType<typeof runtimesJson> {
  readonly Name: string
  readonly ServerVersion: string
  /** Missing in release 0.1.0, which reports its version in `ServerVersion`. */
  readonly SkeinVersion?: string
  /** Present if the daemon runs with `--unlock-tpm`. */
  readonly SkeinTpm?: TpmJson
  readonly Images: number
  readonly DriverStatus: readonly (readonly string[])[]
  readonly OSType: string
  readonly Architecture: string
  readonly NCPU: number
  readonly MemTotal: number
  readonly Warnings: readonly string[] | null
  readonly Swarm: ReturnType<typeof swarmInfo>
  readonly ID: string
  readonly Driver: string
  readonly Plugins: Readonly<Record<string, readonly string[] | null>>
  readonly Labels: readonly string[]
}

export function infoJson(
  components: ApiComponents,
  options: {
    readonly containers: readonly ListedContainer[]
    readonly imageCount: number
    readonly apiVersion: string
  },
): InfoJson {
  const description = components.describe()
  const tpm = tpmJson(components.swarm.status())
  return {
    ID: components.swarm.status().nodeId,
    ...containerCounts(options.containers),
    Images: options.imageCount,
    Driver: 'overlay',
    DriverStatus: [
      ['Executor', executorText(description.executor)],
      ['Executor Reason', description.executor.reason],
      ...runtimeStatus(description),
      ['Balancer', description.balancer.name],
      ['Balancer Reason', description.balancer.reason],
      ...keeperStatus(components),
      ...registryStatus(components),
      // Scripts may rely on the order of the rows, in which Metrics precedes Dashboard.
      ...components.features.toReversed().flatMap(({ info }) => info?.() ?? []),
      ...imageRates(components.settings),
      ...offlineStatus(components),
      ...volumeStatus(components),
      ...managerStatus(components),
      ...(tpm === undefined ? [] : [['TPM Unlock', tpm.Summary]]),
      ...(components.callers === undefined ? [['Socket', NO_ACCESS_CONTROL_TEXT]] : []),
    ],
    Plugins: { ...PLUGINS, Log: LOG_DRIVERS, Authorization: null },
    ...hostFacts(components, options.apiVersion),
    NCPU: Math.round(description.resources.nanoCpus / 1e9),
    MemTotal: description.resources.memoryBytes,
    Name: description.hostname,
    Labels: Object.entries({ ...description.engineLabels, ...driverLabels(description) }).map(
      ([name, value]) => `${name}=${value}`,
    ),
    ServerVersion: DOCKER_VERSION,
    SkeinVersion: description.engineVersion,
    ...(tpm && { SkeinTpm: tpm }),
    ...runtimesJson(description),
    OSType: description.platform.os,
    Architecture: description.platform.architecture,
    Swarm: swarmInfo(components),
    Warnings: warnings(components),
  }
}

/** The built-in runtime is listed under its executor's name, which `run --runtime` accepts too. */
function runtimesJson(description: NodeDescription) {
  const { executor } = description
  const listedName = (name: string): string =>
    name === builtinRuntimeName(executor) ? executor.name : name
  const names = [executor.name, ...usableRuntimes(description).map(listedName)]
  return {
    Runtimes: Object.fromEntries(names.map((name) => [name, { path: name }])),
    DefaultRuntime: listedName(runtimeNameFor({}, description)),
  }
}

function containerCounts(containers: readonly ListedContainer[]) {
  const running = containers.filter((container) => stateOf(container) === 'running')
  const pausedCount = running.filter(({ isPaused }) => isPaused).length
  return {
    Containers: containers.length,
    ContainersRunning: running.length - pausedCount,
    ContainersPaused: pausedCount,
    ContainersStopped: containers.length - running.length,
  }
}

function keeperStatus({ keeper }: ApiComponents): readonly (readonly [string, string])[] {
  const { state, reason } = keeper
  return [['Keeper', state], ...(reason === undefined ? [] : [['Keeper Reason', reason] as const])]
}

function registryStatus({ registryEndpoint: endpoint }: ApiComponents): readonly string[][] {
  if (endpoint === undefined) return [['Registry', 'off']]
  if (endpoint.problem === undefined) return [['Registry', endpoint.address]]
  return [
    ['Registry', 'not reachable'],
    ['Registry Reason', endpoint.problem],
  ]
}

function imageRates({ imageRates: rates }: DaemonSettings): readonly string[][] {
  return rates.length === 0 ? [] : [['Image Rate', rates.join(', ')]]
}

function volumeStatus(components: ApiComponents): readonly string[][] {
  const waits = components.context()?.store.cluster()?.spec.WaitForVolumes === true
  return waits ? [['Wait for Volumes', 'true']] : []
}

function managerStatus(components: ApiComponents): readonly string[][] {
  const store = components.context()?.store
  const target = store && managerTarget(store)
  if (target === undefined) return []
  return [
    ['Manager Target', String(target.count)],
    ['Manager Timeout', formatGoDuration(target.timeoutMs * NS_PER_MS)],
  ]
}

function offlineStatus(components: ApiComponents): readonly string[][] {
  const scopes = [
    ...(components.settings.isOffline ? ['this node'] : []),
    ...(components.context()?.store.cluster()?.spec.Offline === true ? ['the swarm'] : []),
  ]
  return scopes.length === 0 ? [] : [['Offline', scopes.join(' and ')]]
}

const NO_ACCESS_CONTROL_TEXT =
  'anyone who can connect has full access: the netlink addon is not built'

/** Returns facts about the host, and values that are the same on every Skein node. */
function hostFacts(components: ApiComponents, apiVersion: string) {
  const cgroupVersion = existsSync('/sys/fs/cgroup/cgroup.controllers') ? '2' : '1'
  const isCgroupV1 = cgroupVersion === '1'
  const limits = components.lifecycle.enforcedLimits
  return {
    MemoryLimit: limits.has('memory'),
    SwapLimit: limits.has('swap'),
    CpuCfsPeriod: limits.has('cpuQuota'),
    CpuCfsQuota: limits.has('cpuQuota'),
    CPUShares: limits.has('cpuShares'),
    CPUSet: limits.has('cpuset'),
    PidsLimit: limits.has('pids'),
    IPv4Forwarding: true,
    Debug: false,
    OomKillDisable: limits.has('oomKiller'),
    KernelMemoryTCP: isCgroupV1,
    ...fieldsUntil('1.42', apiVersion, { KernelMemory: isCgroupV1 }),
    // Clients print a warning if these are false, although no Skein network needs them.
    ...fieldsUntil('1.50', apiVersion, { BridgeNfIptables: true, BridgeNfIp6tables: true }),
    SystemTime: wallTimeText(components.clock.wallMs()),
    LoggingDriver: 'json-file',
    CgroupDriver: 'cgroupfs',
    CgroupVersion: cgroupVersion,
    KernelVersion: release(),
    OperatingSystem: osReleaseField('PRETTY_NAME') ?? 'Linux',
    OSVersion: osReleaseField('VERSION_ID') ?? '',
    IndexServerAddress: 'https://index.docker.io/v1/',
    RegistryConfig: registryConfig(components.settings, apiVersion),
    GenericResources: null,
    ...genericJson(components.describe().resources.generic),
    DockerRootDir: components.dataDirectory,
    ...proxyJson(components.settings),
    ...addressPoolsJson(components),
    ExperimentalBuild: false,
    LiveRestoreEnabled: true,
    Isolation: '',
    InitBinary: '',
    ContainerdCommit: { ID: '' },
    RuncCommit: { ID: '' },
    InitCommit: { ID: '' },
    SecurityOptions: securityOptions(components),
  }
}

/** Reads a field from os-release(5). */
function osReleaseField(name: string): string | undefined {
  if (!existsSync('/etc/os-release')) return undefined
  const text = readFileSync('/etc/os-release', 'utf8')
  return new RegExp(`^${name}="?([^"\n]*)"?$`, 'm').exec(text)?.[1]
}

function proxyJson({ proxies }: DaemonSettings) {
  return { HttpProxy: proxies.http, HttpsProxy: proxies.https, NoProxy: proxies.exempt }
}

/** Like dockerd, lists the address pools only if the user configured them. */
function addressPoolsJson({ localNetworks }: ApiComponents): {
  DefaultAddressPools?: { Base: string; Size: number }[]
} {
  const pools = localNetworks.addressPools.map(({ base, size }) => ({ Base: base, Size: size }))
  return pools.length === 0 ? {} : { DefaultAddressPools: pools }
}

/** Lists the registries that may be used without TLS, and the mirrors of Docker Hub. */
function registryConfig(
  { registryMirrors, insecureRegistries }: DaemonSettings,
  apiVersion: string,
) {
  const networks = insecureRegistries.filter((entry) => entry.includes('/'))
  const hosts = insecureRegistries
    .filter((entry) => !networks.includes(entry))
    .map((Name) => [Name, { Name, Mirrors: [], Secure: false, Official: false }] as const)
  const hub = { Name: 'docker.io', Mirrors: registryMirrors, Secure: true, Official: true }
  const noForeignLayers = {
    AllowNondistributableArtifactsCIDRs: [],
    AllowNondistributableArtifactsHostnames: [],
  }
  return {
    ...fieldsUntil('1.49', apiVersion, noForeignLayers),
    InsecureRegistryCIDRs: [...networks, '127.0.0.0/8'],
    IndexConfigs: { ...Object.fromEntries(hosts), 'docker.io': hub },
    Mirrors: registryMirrors,
  }
}

/** Lists the security features that confine containers. Other isolation levels have none. */
function securityOptions(components: ApiComponents): readonly string[] {
  const { executor, remapsByDefault } = components.describe()
  if (executor.isolation !== 'container') return []
  const { appArmorProfile, labels } = components.lifecycle.confinement
  return [
    ...(appArmorProfile === undefined ? [] : ['name=apparmor']),
    'name=seccomp,profile=default',
    ...(labels === undefined ? [] : ['name=selinux']),
    ...(remapsByDefault === true ? ['name=userns'] : []),
  ]
}

/** Copied from dockerd's output. */
const TWO_MANAGERS_WARNING = `WARNING: Running Swarm in a two-manager configuration. \
This configuration provides
         no fault tolerance, and poses a high risk to lose control over the cluster.
         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the
         Swarm for fault-tolerance.`

/** Builds the `Swarm` section: the node's state and, on managers, cluster details. */
function swarmInfo(components: ApiComponents) {
  const status = components.swarm.status()
  const managers = status.remoteManagers.map((manager) => ({
    NodeID: manager.nodeId,
    Addr: manager.address,
  }))
  return {
    NodeID: status.nodeId,
    NodeAddr: status.nodeAddress,
    LocalNodeState: status.state,
    ControlAvailable: status.controlAvailable,
    Error: status.state === 'locked' ? lockedText(status.unlockObstacle) : status.error,
    RemoteManagers: managers.length === 0 ? null : managers,
    ...(status.controlAvailable ? managerInfo(components) : {}),
  }
}

function managerInfo(components: ApiComponents): {
  Nodes?: number
  Managers?: number
  Cluster?: ClusterJson
  Warnings?: string[]
} {
  const store = components.context()?.store
  const cluster = store?.cluster()
  if (store === undefined || cluster === undefined) return {}
  const nodes = store.list('nodes')
  const managerCount = countManagers(store)
  return {
    Nodes: nodes.length,
    Managers: managerCount,
    Cluster: clusterJson(cluster),
    ...(managerCount === 2 && { Warnings: [TWO_MANAGERS_WARNING] }),
  }
}

function countManagers(store: StoreView): number {
  return store.list('nodes').filter((node) => node.spec.Role === 'manager').length
}

function executorText({ name, isolation }: NodeDescription['executor']): string {
  return name === isolation ? name : `${name} (${isolation})`
}

function linkWarnings(components: ApiComponents): readonly string[] {
  const { swarm } = components
  const nodes = components.context()?.store.list('nodes') ?? []
  return nodes.flatMap(({ id, description }) => {
    const problem = linkProblem(swarm.linkState?.(id))
    return problem === undefined ? [] : [`node ${description.hostname} ${problem}`]
  })
}

function tpmWarnings({ swarm }: ApiComponents): readonly string[] {
  const { State, Problem = '' } = tpmJson(swarm.status()) ?? {}
  // A locked manager shows the problem as its error.
  return Problem === '' || State === 'locked' ? [] : [`--unlock-tpm: ${Problem}`]
}

/** Warns about swarm settings that are accepted because they are harmless, but have no effect. */
function settingWarnings({
  CAConfig,
  Raft,
  TaskDefaults,
}: Partial<ClusterSpec>): readonly string[] {
  const { NodeCertExpiry: expiry = CERTIFICATE_EXPIRY_NS } = CAConfig ?? {}
  const { KeepOldSnapshots: oldSnapshots = 0, ElectionTick = 10, HeartbeatTick = 1 } = Raft ?? {}
  return [
    ...(expiry === CERTIFICATE_EXPIRY_NS
      ? []
      : ['--cert-expiry has no effect: certificates are valid until their node is removed']),
    ...(oldSnapshots <= 1
      ? []
      : [`--max-snapshots ${oldSnapshots} has no effect: one old snapshot is kept`]),
    ...(ElectionTick === 10 && HeartbeatTick === 1
      ? []
      : ['ElectionTick and HeartbeatTick have no effect: managers use their own timing']),
    ...logWarnings(TaskDefaults?.LogDriver).map((text) => `the swarm's default ${text}`),
  ]
}

function subsystemWarnings(components: ApiComponents): string[] {
  return [
    ...components.features.flatMap((feature) => feature.warnings?.() ?? []),
    ...components.networkProblems().map((problem) => `network: ${problem}`),
  ]
}

function warnings(components: ApiComponents): string[] | null {
  const description = components.describe()
  const { executor } = description
  const { controlAvailable } = components.swarm.status()
  const store = controlAvailable ? components.context()?.store : undefined
  const restriction = taskRestriction(description)
  const usesPlainProcesses = restriction === undefined && executor.name === 'process'
  const nodeWarnings = [
    ...(restriction === undefined ? [] : [`this node ${restriction}`]),
    ...(usesPlainProcesses
      ? [`tasks run as plain processes on this host: ${executor.reason}`]
      : []),
    ...limitationsOf(description)
      // The component that has a failure describes it elsewhere in the response.
      .filter(({ isExpected, isFailure }) => isExpected !== true && isFailure !== true)
      // Many hosts have no journal, which matters only to those who choose that log driver.
      .filter(({ affects }) => !affects.includes(JOURNALD))
      .map(({ message, advice }) => `${message}; ${advice}`),
    ...(components.settings.warnings ?? []),
    ...linkWarnings(components),
    ...tpmWarnings(components),
    ...(store === undefined ? [] : lastCopyWarnings(store)),
    ...settingWarnings(store?.cluster()?.spec ?? {}),
    ...subsystemWarnings(components),
  ].map((text) => `WARNING: ${text}`)
  const all = [
    ...(store !== undefined && countManagers(store) === 2 ? [TWO_MANAGERS_WARNING] : []),
    ...nodeWarnings,
  ]
  return all.length === 0 ? null : all
}
