/** Builds the response of `GET /containers/{id}/json` (`docker inspect`). */
import type { ImageDetails } from '../../image/interfaces.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { fieldsUntil } from '../../http/version.ts'
import { layerDirectories } from '../images/image-json.ts'
import type { ApiComponents } from '../components.ts'
import { commandOf, configJson, hostnameOf } from './config-json.ts'
import { exitCodeOf, isUp, stateOf } from '../../containers/container-state.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { hostConfigJson } from './host-config-json.ts'
import type { ContainerDetails } from '../../containers/inspector-interfaces.ts'
import { mountsJson } from './mount-json.ts'
import { networkSettingsJson } from './network-settings-json.ts'
import { portsOf } from './port-json.ts'
import { ZERO_TIME } from '../../base/clock.ts'
import type { ContainerJson } from './container-list-json.ts'
import { portConflictIn } from '../../base/port-holder.ts'

export interface ContainerDetailsJson extends Pick<ContainerJson, 'SizeRw' | 'SizeRootFs'> {
  readonly Id: string
  readonly Created: string
  readonly Path: string
  readonly Args: readonly string[]
  readonly State: ReturnType<typeof stateJson>
  readonly Image: string
  readonly Name: string
  readonly RestartCount: number
  readonly Driver: string
  readonly Platform: string
  readonly ExecIDs: readonly string[] | null
  readonly HostConfig: ReturnType<typeof hostConfigJson>
  readonly GraphDriver: ReturnType<typeof graphDriverJson>
  readonly Mounts: ReturnType<typeof mountsJson>
  readonly Config: ReturnType<typeof configJson>
  readonly NetworkSettings: ReturnType<typeof networkSettingsJson>
}

/** The exit code of a health check that timed out or could not be run. */
const CHECK_NOT_RUN = -1

interface InspectContext {
  /** Undefined if the node no longer has the image. */
  readonly image: ImageDetails | undefined
  readonly details: ContainerDetails
  readonly isPaused: boolean
  readonly apiVersion: string
}

export function containerInspectJson(
  components: ApiComponents,
  container: NodeContainer,
  context: InspectContext,
): ContainerDetailsJson {
  const { id, name, task, local } = container
  const { image, details, apiVersion } = context
  const [path = '', ...args] = commandOf(container, image)
  const { execIds = [] } = details
  const graphDriver = graphDriverJson(context)
  return {
    Id: id,
    Created: task.meta.createdAt,
    Path: path,
    Args: args,
    State: stateJson(container, context),
    Image: local?.imageId ?? image?.id ?? task.spec.ContainerSpec.Image,
    ...pathsJson(details),
    Name: `/${name}`,
    // A task never restarts: its service replaces it with another.
    RestartCount: local?.restartCount ?? 0,
    Driver: graphDriver.Name,
    Platform: 'linux',
    ...securityJson(details),
    ExecIDs: execIds.length > 0 && isUp(container) ? execIds : null,
    HostConfig: {
      ...hostConfigJson(container, details),
      ...fieldsUntil('1.42', apiVersion, { KernelMemory: 0, KernelMemoryTCP: 0 }),
    },
    GraphDriver: graphDriver,
    Mounts: mountsJson(components, container),
    Config: configJson(container, image, details),
    NetworkSettings: networkSettingsJson(components, container, {
      ports: portsOf(container, image),
      namespace: details.networkNamespace,
      hostname: hostnameOf(container, details),
      apiVersion,
    }),
  }
}

function stateJson(container: NodeContainer, { details, isPaused }: InspectContext) {
  const { task, local } = container
  const { container: process, err = '' } = task.status
  const state = stateOf(container)
  return {
    Status: isPaused ? 'paused' : state,
    // Docker's clients also count a container that is waiting to restart as running.
    Running: isUp(container),
    Paused: isPaused,
    Restarting: state === 'restarting',
    OOMKilled: local?.isOutOfMemory ?? details.isOutOfMemory ?? false,
    Dead: false,
    Pid: state === 'running' ? (process?.pid ?? 0) : 0,
    ExitCode: exitCodeOf(container) ?? 0,
    Error: local === undefined || process === undefined ? err : (portConflictIn(err) ?? ''),
    ...timesJson(container, details),
    Health: healthJson(container, details),
  }
}

function timesJson({ task, local }: NodeContainer, { startedAt }: ContainerDetails) {
  if (local !== undefined) {
    return { StartedAt: local.startedAt ?? ZERO_TIME, FinishedAt: local.finishedAt ?? ZERO_TIME }
  }
  const { state, timestamp } = task.status
  return isTerminal(state)
    ? { StartedAt: startedAt ?? ZERO_TIME, FinishedAt: timestamp }
    : { StartedAt: startedAt ?? timestamp, FinishedAt: ZERO_TIME }
}

function healthJson(container: NodeContainer, { health }: ContainerDetails) {
  const { health: status } = container.task.status
  if (status === undefined && health === undefined) return undefined
  return {
    // As in Docker, a container that has stopped is unhealthy.
    Status: status ?? (stateOf(container) === 'running' ? 'starting' : 'unhealthy'),
    FailingStreak: health?.failingStreak ?? 0,
    Log: (health?.results ?? []).map(({ startedAt, endedAt, exitCode, output }) => ({
      Start: startedAt,
      End: endedAt,
      ExitCode: exitCode ?? CHECK_NOT_RUN,
      Output: output,
    })),
  }
}

function pathsJson({ paths = {} }: ContainerDetails) {
  const { resolvConf = '', hostname = '', hosts = '', log = '' } = paths
  return { ResolvConfPath: resolvConf, HostnamePath: hostname, HostsPath: hosts, LogPath: log }
}

function securityJson({ security }: ContainerDetails) {
  return {
    MountLabel: security?.labels?.files ?? '',
    ProcessLabel: security?.labels?.process ?? '',
    AppArmorProfile: security?.appArmorProfile ?? '',
  }
}

/** Describes the container's storage, using the name of the equivalent Docker driver. */
function graphDriverJson({ image, details: { storage } }: InspectContext) {
  if (storage?.type === 'copy') return { Data: null, Name: 'vfs' }
  const { merged: MergedDir, upper: UpperDir, work: WorkDir } = storage?.directories ?? {}
  const LowerDir = layerDirectories(image).join(':') || undefined
  return { Data: { LowerDir, MergedDir, UpperDir, WorkDir }, Name: 'overlay2' }
}
