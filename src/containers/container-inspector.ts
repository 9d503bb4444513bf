/** Reads the details and sizes of this node's containers from their directories. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { resolveSettings } from '../agent/task-plan.ts'
import type { TaskContext } from '../agent/task-plan.ts'
import { isUp } from '../api/containers/container-filters.ts'
import type { NodeContainer } from '../api/containers/container-ports.ts'
import type { ContainerDetails, ContainerInspector } from '../api/containers/inspector-ports.ts'
import { wallTimeText } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import { hasErrno } from '../base/json-file.ts'
import { treeSize } from '../host/files/tree-size.ts'
import { taskMac } from '../host/kernel-names.ts'
import type { Executor } from '../runtime/executor.ts'
import { readHealthLog } from '../runtime/health/health-log.ts'
import { readBundle } from '../runtime/oci/bundle.ts'
import { readCgroupInfo } from '../runtime/oci/cgroup-info.ts'
import type { CgroupInfo } from '../runtime/oci/cgroup-info.ts'
import { defaultPropagation } from '../runtime/shared/propagation.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Task } from '../store/tables/tasks.ts'

interface InspectorComponents {
  readonly executor: Pick<
    Executor,
    'name' | 'isolation' | 'hasNetwork' | 'securityOf' | 'enforcedLimits'
  >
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
    const files = this.#files(container)
    const [health, exit, startedMs, networkNamespace] = await Promise.all([
      readHealthLog(files.directory),
      files.readExit(),
      files.startedMs(),
      networkNamespaceOf(container, files),
    ])
    return {
      settings: this.#settings(container),
      startedAt: startedMs === undefined ? undefined : wallTimeText(startedMs),
      isOutOfMemory: exit?.outOfMemory,
      health,
      paths: {
        hosts: firstExisting(join(files.directory, 'hosts')),
        hostname: firstExisting(join(files.directory, 'hostname')),
        resolvConf: firstExisting(join(files.directory, 'resolv.conf')),
        log: firstExisting(files.log, files.rawLog('stdout')),
      },
      storage: await this.#storage(files.directory),
      security: this.#components.executor.securityOf?.({
        task,
        ...(local && { local: local.local }),
      }),
      runtime: this.#components.executor.name.split('+')[0],
      hasCgroupNamespaces: (this.#cgroups ??= readCgroupInfo()).mode === 'v2',
      enforcedLimits: this.#components.executor.enforcedLimits ?? new Set(),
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
    if (!this.#components.executor.hasNetwork || driver === 'ipvlan') return undefined
    if (driver === 'macvlan') return cidr && taskMac(cidr)
    const prefixLength = this.#components.subnet()?.split('/')[1]
    return address && prefixLength && taskMac(`${address}/${prefixLength}`)
  }

  async size(
    container: NodeContainer,
    signal: AbortSignal,
  ): ReturnType<ContainerInspector['size']> {
    const { directory } = this.#files(container)
    const copy = await this.#copiedRoot(directory)
    const sizeBytes = await treeSize(copy ?? join(directory, 'upper'), signal)
    return { sizeBytes, includesImage: copy !== undefined }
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

  async #storage(directory: string): Promise<NonNullable<ContainerDetails['storage']>> {
    if ((await this.#copiedRoot(directory)) !== undefined) return { type: 'copy' }
    const upper = firstExisting(join(directory, 'upper'))
    if (upper === undefined) return { type: 'overlay' }
    const directories = { upper, merged: join(directory, 'rootfs'), work: join(directory, 'work') }
    return { type: 'overlay', directories }
  }

  /** Returns the container's root if it is a copy of the image and not an overlay. */
  async #copiedRoot(directory: string): Promise<string | undefined> {
    const root = firstExisting(join(directory, 'rootfs'), join(directory, 'root'))
    if (this.#components.executor.isolation === 'container') {
      return existsSync(join(directory, 'upper')) ? undefined : root
    }
    // A supervised process always has an upper directory. If it has an overlay, that is mounted in
    // its own namespace, and the root is empty here.
    return root !== undefined && (await hasEntries(root)) ? root : undefined
  }

  #files({ id, local }: NodeContainer): TaskFiles {
    return new TaskFiles(
      join(this.#dataDirectory, local === undefined ? 'tasks' : 'containers', id),
    )
  }
}

/** A container that shares another container's network has no namespace of its own. */
async function networkNamespaceOf(
  container: NodeContainer,
  files: TaskFiles,
): Promise<string | undefined> {
  const { task, local } = container
  const pid = task.status.container?.pid
  if (!isUp(container) || pid === undefined || local?.network.type === 'container') return undefined
  if (local?.status === 'restarting') return undefined
  return (await readBundle(files.directory))?.networkNamespace ?? `/proc/${pid}/ns/net`
}

async function hasEntries(directory: string): Promise<boolean> {
  try {
    return (await readdir(directory)).length > 0
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return false
    throw error
  }
}

function firstExisting(...paths: readonly string[]): string | undefined {
  return paths.find((path) => existsSync(path))
}
