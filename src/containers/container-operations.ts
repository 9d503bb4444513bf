/**
 * Implements container operations for both task containers and standalone containers, by calling
 * the executor with the container's directory.
 */
import { access, constants } from 'node:fs/promises'
import { existsSync } from 'node:fs'
import type { StandaloneContainers } from './standalone/standalone-containers.ts'
import { openRunningRoot, type OpenRoot } from './open-root.ts'
import { requireCapability, type Runtimes } from '../runtime/classes/runtimes.ts'
import type { Capabilities, ProcessTable, WritableLayer } from '../runtime/capabilities.ts'
import { isUp } from './container-state.ts'
import type {
  ContainerFile,
  ContainerLayer,
  ContainerOperations,
  FileChange,
  NodeContainer,
  NodeContainers,
} from './interfaces.ts'
import type { LogOptions, LogRecord } from '../logs/interfaces.ts'
import { delay, wallTimeText, type Clock } from '../base/clock.ts'
import { errorText, isSwarmError, hasErrno, preconditionError, SwarmError } from '../base/errors.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../runtime/operations/process-session.ts'
import { signalNumber } from '../formats/signals.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { EventAttributes, EventLog } from '../base/event-log.ts'
import type { Images } from '../image/interfaces.ts'
import { toLogRecords } from '../logs/task-lines.ts'
import { maybeFind, waitForStandalone, waitForTask } from './container-wait.ts'
import { listFileChanges } from './file-changes.ts'
import type { ContainerPauses, PauseListener, TemporaryPause } from './pauses.ts'
import { listProcesses } from './process-table.ts'
import { statInRoot, packPath, packRoot } from './tar-out.ts'
import { unpackInRoot } from './tar-in.ts'
import { containerEvent } from './local-events.ts'
import { isRunAlive } from '../runtime/task-runs.ts'
import { syncFileSystems } from '../host/files/durable-directory.ts'
import { containerDirectory } from './all-containers.ts'

export interface ContainerOperationsComponents {
  readonly runtimes: Runtimes
  readonly clock: Clock
  readonly containers: NodeContainers
  readonly lifecycle: Pick<StandaloneContainers, 'openRoot' | 'onChange' | 'onSignal'>
  readonly images: Pick<Images, 'ensure'>
  readonly pauses: ContainerPauses
  readonly events: Pick<EventLog, 'emit' | 'subscribe'>
}

export class NodeContainerOperations implements ContainerOperations {
  readonly #components: ContainerOperationsComponents
  readonly #dataDirectory: string

  constructor(components: ContainerOperationsComponents, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
  }

  async run(container: NodeContainer, request: ExecProcessRequest): Promise<ExecProcess> {
    const capability = await this.#require(container, 'exec')
    return capability.exec(this.#directory(container), request)
  }

  async attach(
    container: NodeContainer,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<ProcessSession> {
    const directory = this.#directory(container)
    if (isUp(container)) return (await this.#require(container, 'attach')).attach(directory)
    const { runtimes } = this.#components
    const executor = await runtimes.select({ RunOptions: { runtime: runtimes.nameFor(container) } })
    return requireCapability(executor, 'attach').attachAtStart(directory, signal)
  }

  async resize(container: NodeContainer, size: TerminalSize): Promise<void> {
    const attach = await this.#require(container, 'attach')
    await attach.resize(this.#directory(container), size)
    this.#emit(container, 'resize', { height: String(size.rows), width: String(size.columns) })
  }

  async waitForExit(
    container: NodeContainer,
    options: Parameters<ContainerOperations['waitForExit']>[1],
  ): Promise<number> {
    const { containers, lifecycle, events, runtimes, clock } = this.#components
    if (container.local !== undefined) {
      return waitForStandalone({ containers, lifecycle, events }, container, options)
    }
    const exit = () => runtimes.wait(this.#directory(container), options)
    return waitForTask({ containers, clock, exit }, container, options)
  }

  async kill(container: NodeContainer, signalName: string): Promise<void> {
    const { lifecycle, runtimes } = this.#components
    const signal = signalNumber(signalName)
    const directory = this.#directory(container)
    if (container.local !== undefined) lifecycle.onSignal(container.id, signalName)
    await runtimes.signal(directory, signal)
    this.#emit(container, 'kill', { signal: String(signal) })
    if (signal !== signalNumber('KILL')) return
    // With cgroup v1, a frozen process dies only once it is thawed. With v2 it dies immediately,
    // and its cgroup can disappear during the thaw.
    try {
      if (!(await runtimes.isFrozen(directory))) return
      await (await this.#require(container, 'pause')).setFrozen(directory, false)
    } catch (error) {
      if (await runtimes.isFrozen(directory)) throw error
    }
  }

  setPaused(container: NodeContainer, isFrozen: boolean): Promise<boolean> {
    const { pauses } = this.#components
    const directory = this.#directory(container)
    const onChange = this.#pauseListener(container)
    return isFrozen ? pauses.pause(directory, onChange) : pauses.unpause(directory, onChange)
  }

  pauseTemporarily(container: NodeContainer): Promise<TemporaryPause> {
    return this.#components.pauses.pauseTemporarily(
      this.#directory(container),
      this.#pauseListener(container),
    )
  }

  isPausedByUser(container: NodeContainer): Promise<boolean> {
    return this.#components.pauses.isPausedByUser(this.#directory(container))
  }

  isFrozen(container: NodeContainer): Promise<boolean> {
    return isUp(container)
      ? this.#components.runtimes.isFrozen(this.#directory(container))
      : Promise.resolve(false)
  }

  async processes(container: NodeContainer, psArguments: string): Promise<ProcessTable> {
    const stats = await this.#require(container, 'stats')
    const table = await listProcesses(stats, this.#directory(container), psArguments)
    this.#emit(container, 'top')
    return table
  }

  async usage(container: NodeContainer): Promise<ContainerUsage> {
    return (await this.#require(container, 'stats')).usage(this.#directory(container))
  }

  async *logs(container: NodeContainer, options: LogOptions): AsyncGenerator<readonly LogRecord[]> {
    const { runtimes, containers } = this.#components
    const { follow, tail, sinceMs, untilMs, signal, ...streams } = options
    const since = sinceMs === undefined ? undefined : wallTimeText(sinceMs)
    const isFinished = (): Promise<boolean> => {
      const current = maybeFind(containers, container.id)
      return Promise.resolve(current === undefined || !isUp(current))
    }
    const query = withoutUndefined({ follow, tail, since, untilMs, signal })
    for await (const lines of runtimes.logs.read(this.#directory(container), query, isFinished)) {
      const selected = lines.filter(({ stream }) => streams[stream])
      if (selected.length > 0) yield toLogRecords(container.task, selected)
    }
  }

  async changes(container: NodeContainer): Promise<readonly FileChange[]> {
    const { ensure } = this.#components.images
    const signal = AbortSignal.timeout(IMAGE_TIMEOUT_MS)
    const name = container.local?.imageId ?? container.task.spec.ContainerSpec.Image
    const image = await ensure.call(this.#components.images, name, { signal })
    const { upper } = await this.#writableLayer(container)
    return listFileChanges(upper, image.layerDirectories)
  }

  async openLayer(
    container: NodeContainer,
    { pause }: { readonly pause: boolean },
  ): Promise<ContainerLayer> {
    if (!(await this.#components.runtimes.of(this.#directory(container))).hasNetwork) {
      throw cannotCommitError(container, 'this node runs tasks as plain processes')
    }
    await using opened = new AsyncDisposableStack()
    const root = opened.use(await this.#openRoot(container, false))
    const { upper, imageDigest, mountPoints } = await this.#writableLayer(container)
    if (!existsSync(upper)) {
      throw cannotCommitError(container, 'this node cannot use overlayfs to track its changes')
    }
    const { Image: name, Mounts: mounts = [] } = container.task.spec.ContainerSpec
    // A stopped container is opened without its own mounts, so its bundle does not list them.
    const ownMountPoints = mounts.map(({ Target: target }) => target)
    const files = {
      root: root.path,
      mapping: root.mapping,
      upper,
      mountPoints: [...mountPoints, ...ownMountPoints],
    }
    const { packChanges } = await import('./changed-layer.ts')
    const resources = opened.move()
    return {
      image: container.local?.imageId ?? (imageDigest ? `image@${imageDigest}` : name),
      tar: pause ? this.#whilePaused(container, packChanges(files)) : packChanges(files),
      [Symbol.asyncDispose]: () => resources.disposeAsync(),
    }
  }

  async *#whilePaused<T>(container: NodeContainer, items: AsyncIterable<T>): AsyncGenerator<T> {
    await using pause = isUp(container) ? await this.#pauseUnlessExiting(container) : undefined
    yield* items
    if ((await pause?.isIntact()) !== false || (await this.#isExiting(container))) return
    const problem = 'it was resumed during the commit, so the image may be inconsistent'
    throw new SwarmError('ABORTED', `container ${container.name}: ${problem}; try again`)
  }

  async #pauseUnlessExiting(container: NodeContainer): Promise<TemporaryPause | undefined> {
    try {
      return await this.pauseTemporarily(container)
    } catch (cause) {
      if (isSwarmError(cause, 'FAILED_PRECONDITION') || (await this.#isExiting(container)))
        return undefined
      if (!isSwarmError(cause, 'UNAVAILABLE')) throw cause
      const message = `${errorText(cause)}; to commit it without pausing, use --pause=false`
      throw new SwarmError('UNAVAILABLE', message, { cause })
    }
  }

  /** A process leaves its cgroup shortly before it ends, and cannot be paused in between. */
  async #isExiting(container: NodeContainer): Promise<boolean> {
    for (let waitedMs = 0; waitedMs < EXIT_TIMEOUT_MS; waitedMs += EXIT_POLL_MS) {
      if (!(await isRunAlive(this.#directory(container)))) return true
      await delay(this.#components.clock, EXIT_POLL_MS)
    }
    return false
  }

  async stat(container: NodeContainer, path: string): Promise<ContainerFile> {
    await using root = await this.#openRoot(container, true)
    return await statInRoot(root.path, path)
  }

  async *read(container: NodeContainer, path?: string): AsyncGenerator<Uint8Array> {
    await using root = await this.#openRoot(container, path !== undefined)
    yield* path === undefined
      ? packRoot(root.path, root.mapping)
      : packPath(root.path, path, root.mapping)
    await root.assertIntact?.()
  }

  async write(
    container: NodeContainer,
    path: string,
    { tar, noOverwriteDirNonDir, ownedByUser }: Parameters<ContainerOperations['write']>[2],
  ): Promise<void> {
    const { ReadOnly: isReadOnly, User: user } = container.task.spec.ContainerSpec
    if (isReadOnly === true) {
      throw preconditionError(`container ${container.name}: the root file system is read-only`)
    }
    const owner = ownedByUser ? (user ?? '') : undefined
    await using root = await this.#openRoot(container, true)
    await unpackInRoot(root.path, path, { tar, noOverwriteDirNonDir, owner, mapping: root.mapping })
    await syncRoot(root)
    await root.assertIntact?.()
  }

  #require<Name extends keyof Capabilities>(
    container: NodeContainer,
    name: Name,
  ): Promise<Capabilities[Name]> {
    return this.#components.runtimes.require(this.#directory(container), name)
  }

  async #writableLayer(container: NodeContainer): Promise<WritableLayer> {
    return (await this.#require(container, 'diff')).writableLayer(this.#directory(container))
  }

  #emit(container: NodeContainer, action: string, extra?: EventAttributes): void {
    this.#components.events.emit(containerEvent(container, action, extra))
  }

  #pauseListener(container: NodeContainer): PauseListener {
    return (isFrozen) => this.#emit(container, isFrozen ? 'pause' : 'unpause')
  }

  #openRoot(container: NodeContainer, withMounts: boolean): Promise<OpenRoot> {
    const { lifecycle, runtimes } = this.#components
    return container.local === undefined
      ? openRunningRoot(runtimes, this.#directory(container), withMounts)
      : lifecycle.openRoot(container.id, withMounts)
  }

  #directory(container: NodeContainer): string {
    return containerDirectory(this.#dataDirectory, container)
  }
}

/** Timeout for getting the layers of a container's image, which are already on this node. */
const IMAGE_TIMEOUT_MS = 10_000

/** How long a container that cannot be paused has to exit before its commit fails. */
const EXIT_TIMEOUT_MS = 2_000
const EXIT_POLL_MS = 20

function cannotCommitError({ name }: NodeContainer, reason: string): SwarmError {
  const advice = 'use "docker export CONTAINER | docker import - IMAGE" instead'
  return new SwarmError('UNAVAILABLE', `container ${name}: cannot commit it: ${reason}; ${advice}`)
}

/**
 * Makes files that were copied into a container survive a power cut.
 *
 * Flushes the file system of a container's root and those of its mounts, because an archive's paths
 * and the container's symbolic links can lead into any of them.
 * @throws RUNTIME_FAILED
 */
async function syncRoot({ path: root, mountPoints = [] }: OpenRoot): Promise<void> {
  const directories = [root]
  for (const point of mountPoints) {
    const path = `${root}${point}/.`
    if (!/^\/(proc|sys)(\/|$)/.test(point) && (await isReadable(path))) directories.push(path)
  }
  await syncFileSystems(directories)
}

/**
 * Returns false for a mounted file, a mount hidden by another mount, or a share that denies access.
 */
async function isReadable(directory: string): Promise<boolean> {
  try {
    await access(directory, constants.R_OK)
    return true
  } catch (error) {
    if (hasErrno(error, 'ENOTDIR', 'ENOENT', 'EACCES')) return false
    throw error
  }
}
