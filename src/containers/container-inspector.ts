/** Reads the details and sizes of this node's containers from their directories. */
import { join } from 'node:path'
import { resolveSettings, type TaskContext } from '../agent/task-plan.ts'
import { isUp } from './container-state.ts'
import type { NodeContainer } from './interfaces.ts'
import type { ContainerDetails, ContainerInspector } from './inspector-interfaces.ts'
import { wallTimeText } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import { treeSize } from '../host/files/tree-size.ts'
import { taskMac } from '../host/kernel-names.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import { readHealthLog } from '../runtime/health/health-log.ts'
import { readCgroupInfo, type CgroupInfo } from '../runtime/oci/cgroup-info.ts'
import { defaultPropagation } from '../runtime/shared/propagation.ts'
import { preparedNetworkNamespace, readRun, taskPaths, taskStorage } from '../runtime/task-runs.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Task } from '../store/tables/tasks.ts'
import { containerDirectory } from './all-containers.ts'

interface InspectorComponents {
  readonly runtimes: Runtimes
  /** Returns undefined if this node has left the swarm. */
  taskContext(task: Task): TaskContext | undefined
  /** Returns the subnet of this node's tasks, if it has one. */
  subnet(): string | undefined
}

export class NodeContainerInspector implements ContainerInspector {
  readonly #components: InspectorComponents
  readonly #dataDirectory: string
  readonly #execSources: Parameters<ContainerInspector['addExecSource']>[0][] = []
  #cgroups: CgroupInfo | undefined

  constructor(components: InspectorComponents, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
  }

  async details(container: NodeContainer): Promise<ContainerDetails> {
    const { task, local } = container
    const { runtimes } = this.#components
    const directory = this.#directory(container)
    const [executor, health, { exit, startedMs }, networkNamespace] = await Promise.all([
      runtimes.of(directory),
      readHealthLog(directory),
      readRun(directory),
      networkNamespaceOf(container, directory),
    ])
    const requested = runtimes.nameFor(container)
    return {
      settings: this.#settings(container),
      startedAt: startedMs === undefined ? undefined : wallTimeText(startedMs),
      isOutOfMemory: exit?.outOfMemory,
      health,
      paths: taskPaths(directory),
      storage: await taskStorage(directory, executor),
      security: executor.capabilities.security?.securityOf({
        task,
        ...(local && { local: local.local }),
      }),
      runtime: startedMs === undefined ? requested : await runtimes.nameOf(directory),
      hasCgroupNamespaces: (this.#cgroups ??= readCgroupInfo()).mode === 'v2',
      enforcedLimits: executor.enforcedLimits ?? new Set(),
      execIds: this.#execSources.flatMap((source) => source(container.id)),
      networkNamespace,
    }
  }

  addExecSource(source: (containerId: string) => readonly string[]): void {
    this.#execSources.push(source)
  }

  mounts(container: NodeContainer): readonly MountSpec[] {
    const { Mounts: mounts = [] } = container.task.spec.ContainerSpec
    if (mounts.length === 0) return mounts
    const volumesDirectory = join(this.#dataDirectory, 'volumes')
    return (this.#settings(container)?.mounts ?? mounts).map((mount) => {
      const { Type, Source: source = '', BindOptions: options } = mount
      if (Type !== 'bind') return mount
      const Propagation =
        options?.Propagation ?? defaultPropagation(mount, { source, volumesDirectory })
      return { ...mount, BindOptions: { ...options, Propagation } }
    })
  }

  macAddress(
    { address }: Task,
    { driver, addresses: [cidr] }: Parameters<ContainerInspector['macAddress']>[1],
  ): string | undefined {
    // An ipvlan interface shares its parent's address.
    if (!this.#components.runtimes.builtin.hasNetwork || driver === 'ipvlan') return undefined
    if (driver === 'macvlan') return cidr && taskMac(cidr)
    const prefixLength = this.#components.subnet()?.split('/')[1]
    return address && prefixLength && taskMac(`${address}/${prefixLength}`)
  }

  async size(
    container: NodeContainer,
    signal: AbortSignal,
  ): ReturnType<ContainerInspector['size']> {
    const directory = this.#directory(container)
    const storage = await taskStorage(directory, await this.#components.runtimes.of(directory))
    const root = storage.type === 'copy' ? storage.root : storage.directories?.upper
    const sizeBytes = root === undefined ? 0 : await treeSize(root, signal)
    return { sizeBytes, includesImage: storage.type === 'copy' }
  }

  #settings({ task, local }: NodeContainer): ContainerDetails['settings'] {
    if (local !== undefined) return undefined
    try {
      const context = this.#components.taskContext(task)
      return context && resolveSettings(context)
    } catch (error) {
      // The task's key has been withdrawn or a template no longer expands, so show the plain spec.
      if (isSwarmError(error)) return undefined
      throw error
    }
  }

  #directory(container: NodeContainer): string {
    return containerDirectory(this.#dataDirectory, container)
  }
}

/** A container that shares another container's network has no namespace of its own. */
async function networkNamespaceOf(
  container: NodeContainer,
  directory: string,
): Promise<string | undefined> {
  const { task, local } = container
  const pid = task.status.container?.pid
  if (!isUp(container) || pid === undefined || local?.network.type === 'container') return undefined
  if (local?.status === 'restarting') return undefined
  return (await preparedNetworkNamespace(directory)) ?? `/proc/${pid}/ns/net`
}
