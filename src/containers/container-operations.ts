/**
 * What people do with this node's containers, whether a service or `docker run` made them: the
 * executor's work, by the directory that each has.
 */
import { join } from 'node:path'
import type { LocalContainers } from './standalone/local-containers.ts'
import type { OpenRoot } from './standalone/stopped-rootfs.ts'
import type { Executor } from '../runtime/executor.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import { readTaskLog } from '../runtime/output/task-log.ts'
import { exitCodeOf, isUp } from '../api/containers/container-filters.ts'
import type {
  ContainerFile,
  ContainerOperations,
  FileChange,
  NodeContainer,
  NodeContainers,
} from '../api/containers/container-ports.ts'
import type { LogOptions, LogRecord } from '../api/services/log-ports.ts'
import { wallTimeText } from '../base/clock.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../runtime/operations/process-session.ts'
import { signalNumber } from '../formats/signals.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Images } from '../image/ports.ts'
import { toLogRecord } from '../logs/log-reader.ts'
import { changesOf } from './file-changes.ts'
import type { ContainerPauses } from './pauses.ts'
import { readProcessTable } from './process-table.ts'
import type { ProcessTable } from './process-table.ts'
import { syncRoot } from './root-sync.ts'
import { statInRoot, tarOf, tarOfAll } from './tar-out.ts'
import { unpackInRoot } from './tar-in.ts'

/** Docker's code of what ended without anybody who saw how. */
const EXIT_CODE_LOST = 255

/** What it is built from. */
export interface ContainerWorkComponents {
  readonly executor: Executor
  readonly clock: Clock
  readonly containers: NodeContainers
  readonly lifecycle: Pick<LocalContainers, 'openRoot' | 'onChange' | 'onEvent'>
  readonly images: Pick<Images, 'ensure'>
  readonly pauses: ContainerPauses
}

/** See the module. */
export class NodeContainerWork implements ContainerOperations {
  readonly #components: ContainerWorkComponents
  readonly #dataDirectory: string

  constructor(components: ContainerWorkComponents, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
  }

  run(container: NodeContainer, request: ExecProcessRequest): Promise<ExecProcess> {
    return this.#work.run(this.#directory(container), request)
  }

  attach(
    container: NodeContainer,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<ProcessSession> {
    const directory = this.#directory(container)
    return isUp(container)
      ? this.#work.attach(directory)
      : this.#work.attachAtStart(directory, signal)
  }

  resize(container: NodeContainer, size: TerminalSize): Promise<void> {
    return this.#work.resize(this.#directory(container), size)
  }

  async ended(
    container: NodeContainer,
    { condition, signal }: Parameters<ContainerOperations['ended']>[1],
  ): Promise<number> {
    if (container.local !== undefined) return this.#localEnded(container, condition, signal)
    if (!isUp(container)) return exitCodeOf(container) ?? EXIT_CODE_LOST
    const { executor } = this.#components
    const { exitCode } = await executor.wait(this.#directory(container), { signal })
    return exitCode ?? EXIT_CODE_LOST
  }

  async kill(container: NodeContainer, signalName: string): Promise<void> {
    const signal = signalNumber(signalName)
    const directory = this.#directory(container)
    await this.#work.signal(directory, signal)
    // What is held gets its signals when it goes on, but it is to end now.
    if (signal === signalNumber('KILL') && (await this.#work.isFrozen(directory))) {
      await this.#work.freeze(directory, false)
    }
  }

  freeze(container: NodeContainer, isFrozen: boolean): Promise<boolean> {
    const { pauses } = this.#components
    const directory = this.#directory(container)
    return isFrozen ? pauses.pause(directory) : pauses.unpause(directory)
  }

  /** Keeps a container paused for a backup until the result is disposed of. */
  hold(container: NodeContainer): Promise<AsyncDisposable> {
    return this.#components.pauses.hold(this.#directory(container))
  }

  isPausedByUser(container: NodeContainer): Promise<boolean> {
    return this.#components.pauses.isPausedByUser(this.#directory(container))
  }

  isFrozen(container: NodeContainer): Promise<boolean> {
    return isUp(container)
      ? this.#work.isFrozen(this.#directory(container))
      : Promise.resolve(false)
  }

  async processes(container: NodeContainer, psArguments: string): Promise<ProcessTable> {
    return readProcessTable(await this.#work.processes(this.#directory(container)), psArguments)
  }

  usage(container: NodeContainer): Promise<ContainerUsage> {
    return this.#work.usage(this.#directory(container))
  }

  async *logs(container: NodeContainer, options: LogOptions): AsyncGenerator<LogRecord> {
    const { clock, containers } = this.#components
    const { follow, tail, sinceMs, signal, ...wanted } = options
    const since = sinceMs === undefined ? undefined : wallTimeText(sinceMs)
    const isFinished = (): Promise<boolean> => {
      const now = maybeFind(containers, container.id)
      return Promise.resolve(now === undefined || !isUp(now))
    }
    const query = withoutUndefined({ follow, tail, since, signal })
    const files = new TaskFiles(this.#directory(container))
    const readers = this.#work.logReaders
    for await (const line of readTaskLog(files, query, { clock, isFinished, readers })) {
      if (wanted[line.stream]) yield toLogRecord(container.task, line)
    }
  }

  async changes(container: NodeContainer): Promise<readonly FileChange[]> {
    const { ensure } = this.#components.images
    const signal = AbortSignal.timeout(IMAGE_TIMEOUT_MS)
    const { Image: name } = container.task.spec.ContainerSpec
    const image = await ensure.call(this.#components.images, name, { signal })
    return changesOf(join(this.#directory(container), 'upper'), image.layerDirectories)
  }

  async stat(container: NodeContainer, path: string): Promise<ContainerFile> {
    await using root = await this.#root(container, true)
    return await statInRoot(root.path, path)
  }

  async *read(container: NodeContainer, path?: string): AsyncGenerator<Uint8Array> {
    await using root = await this.#root(container, path !== undefined)
    yield* path === undefined ? tarOfAll(root.path) : tarOf(root.path, path)
  }

  async write(
    container: NodeContainer,
    path: string,
    { tar, noOverwriteDirNonDir, ownedByUser }: Parameters<ContainerOperations['write']>[2],
  ): Promise<void> {
    const { ReadOnly: isReadOnly, User: user } = container.task.spec.ContainerSpec
    if (isReadOnly === true) {
      const message = `container ${container.name}: its own files are read-only`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const owner = ownedByUser ? (user ?? '') : undefined
    await using root = await this.#root(container, true)
    await unpackInRoot(root.path, path, { tar, noOverwriteDirNonDir, owner })
    await syncRoot(root.path)
  }

  get #work(): Executor['operations'] {
    return this.#components.executor.operations
  }

  async #root(container: NodeContainer, withMounts: boolean): Promise<OpenRoot> {
    const resting =
      container.local && (await this.#components.lifecycle.openRoot(container.id, withMounts))
    if (resting !== undefined) return resting
    const path = await this.#work.root(this.#directory(container), { withMounts })
    return { path, [Symbol.asyncDispose]: () => Promise.resolve() }
  }

  #directory({ id, local }: NodeContainer): string {
    return join(this.#dataDirectory, local === undefined ? 'tasks' : 'containers', id)
  }

  /** Its policy may start it again, and it may be gone when it has ended. */
  #localEnded(
    container: NodeContainer,
    condition: 'not-running' | 'next-exit' | 'removed',
    signal: AbortSignal,
  ): Promise<number> {
    const { containers, lifecycle } = this.#components
    const { promise, resolve, reject } = Promise.withResolvers<number>()
    let exitCode = exitCodeOf(container) ?? 0
    const look = (): void => {
      const now = maybeFind(containers, container.id)
      if (now === undefined) resolve(exitCode)
      else if (condition === 'not-running' && !isUp(now)) resolve(exitCodeOf(now) ?? exitCode)
    }
    const unwatch = lifecycle.onChange((id) => id === container.id && look())
    const unhear = lifecycle.onEvent(({ id, action, attributes }) => {
      if (id !== container.id || action !== 'die') return
      exitCode = Number(attributes['exitCode'])
      if (condition === 'next-exit') resolve(exitCode)
    })
    const onAbort = (): void => reject(signal.reason)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    look()
    return promise.finally(() => {
      unwatch()
      unhear()
      signal.removeEventListener('abort', onAbort)
    })
  }
}

/** Longest wait for the layers of a container's image, which are here. */
const IMAGE_TIMEOUT_MS = 10_000

function maybeFind(containers: NodeContainers, id: string): NodeContainer | undefined {
  try {
    return containers.find(id)
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return undefined
    throw error
  }
}
