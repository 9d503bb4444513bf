/** Builds the response of `GET /containers/{id}/json` (`docker inspect`) for a task's container. */
import type { ImageDetails } from '../../image/ports.ts'
import { logDriverOf } from '../../store/specs/log-driver.ts'
import type { ResourceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeContainer } from './container-ports.ts'
import { containerLabels } from './container-filters.ts'
import { environmentJson, mountsJson } from './standalone-json.ts'
import { commandOf, portMap, portsOf, entrypointAndCmd } from './task-container-json.ts'
import { containerNetworks } from '../services/task-json.ts'

/** Go's zero time, which stands for an unknown time. */
const NO_TIME = '0001-01-01T00:00:00Z'

interface InspectContext {
  readonly store: StoreView | undefined
  /** Undefined if the node no longer has the image. */
  readonly image: ImageDetails | undefined
  readonly volumesDirectory: string
}

export function containerInspectJson(
  { id, name, task }: NodeContainer,
  { store, image, volumesDirectory }: InspectContext,
): object {
  const { ContainerSpec: container } = task.spec
  const [path = '', ...args] = commandOf(task, image)
  const hasEnded = isTerminal(task.status.state)
  return {
    Id: id,
    Created: task.meta.createdAt,
    Path: path,
    Args: args,
    State: stateJson(task),
    Image: image?.id ?? container.Image,
    Name: `/${name}`,
    RestartCount: 0,
    Driver: 'overlay',
    Platform: 'linux',
    HostConfig: hostConfigJson(task),
    Mounts: mountsJson(container.Mounts ?? [], volumesDirectory),
    Config: configJson(task, image),
    NetworkSettings: {
      Ports: hasEnded ? {} : portMap(portsOf(task, image)),
      Networks: store === undefined || hasEnded ? {} : containerNetworks(task, store),
    },
  }
}

function configJson(task: Task, image: ImageDetails | undefined): object {
  const { ContainerSpec: container } = task.spec
  const defaults = image?.config ?? {}
  return {
    Hostname: container.Hostname ?? '',
    User: container.User || defaults.User || '',
    ExposedPorts: defaults.ExposedPorts,
    Tty: container.TTY === true,
    OpenStdin: container.OpenStdin === true,
    Env: environmentJson(container.Env ?? [], defaults.Env ?? []),
    ...entrypointAndCmd(task, image),
    Image: container.Image,
    WorkingDir: container.Dir || defaults.WorkingDir || '',
    Labels: containerLabels(task),
  }
}

function stateJson({ status }: Task): object {
  const { container, state, timestamp, err = '', health } = status
  const hasEnded = isTerminal(state)
  return {
    Status: hasEnded ? 'exited' : 'running',
    Running: !hasEnded,
    Paused: false,
    Restarting: false,
    OOMKilled: false,
    Dead: false,
    Pid: hasEnded ? 0 : (container?.pid ?? 0),
    ExitCode: container?.exitCode ?? 0,
    Error: err,
    StartedAt: hasEnded ? NO_TIME : timestamp,
    FinishedAt: hasEnded ? timestamp : NO_TIME,
    ...(health !== undefined && { Health: { Status: health, FailingStreak: 0, Log: null } }),
  }
}

function hostConfigJson(task: Task): object {
  const { ContainerSpec: container, Resources: resources } = task.spec
  const driver = logDriverOf(task)
  return {
    Binds: null,
    LogConfig: { Type: driver?.Name || 'json-file', Config: driver?.Options ?? {} },
    NetworkMode: 'default',
    PortBindings: {},
    RestartPolicy: { Name: '', MaximumRetryCount: 0 },
    AutoRemove: false,
    CapAdd: container.CapabilityAdd ?? null,
    CapDrop: container.CapabilityDrop ?? null,
    ExtraHosts: container.Hosts ?? null,
    Privileged: false,
    ReadonlyRootfs: container.ReadOnly === true,
    ...limitsJson(resources?.Limits),
    Ulimits: container.Ulimits ?? null,
  }
}

function limitsJson({ MemoryBytes = 0, NanoCPUs = 0, Pids }: ResourceSpec = {}): object {
  return { Memory: MemoryBytes, NanoCpus: NanoCPUs, PidsLimit: Pids ?? null }
}
