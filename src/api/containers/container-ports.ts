/** The containers of this node, as the API works with them. Implemented by `containers/`. */
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../../runtime/operations/process-session.ts'
import type { StandaloneContainerState } from '../../runtime/standalone-container.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { LogOptions, LogRecord } from '../services/log-ports.ts'

/** A container of this node: of a service's task, or one of its own, as `docker run` makes them. */
export interface NodeContainer {
  readonly id: string
  /** Without a slash. */
  readonly name: string
  /** How it is to run and what was observed; one of the node's own has no service. */
  readonly task: Task
  /** Absent: of a service's task. */
  readonly local?: StandaloneContainerState | undefined
}

/** All containers of this node, in a swarm or not. */
export interface NodeContainers {
  /** Also those that have ended, until they are removed. */
  list(): readonly NodeContainer[]
  /**
   * By id, name, or what an id begins with, as Docker looks them up.
   * @throws NOT_FOUND; INVALID_ARGUMENT several ids begin so
   */
  find(reference: string): NodeContainer
}

/** Somebody who waits. */
interface Waiter {
  readonly signal: AbortSignal
}

/** A file in a container, as `cp` asks for it. */
export interface ContainerFile {
  /** Its last name. */
  readonly name: string
  readonly sizeBytes: number
  /** As stat(2) gives it, kind included. */
  readonly mode: number
  readonly modifiedMs: number
  /** Where a symbolic link leads; empty for others. */
  readonly linkTarget: string
}

/** What became of a file since the container was made. */
export interface FileChange {
  readonly path: string
  readonly kind: 'modified' | 'added' | 'deleted'
}

/**
 * What people do with containers besides their lives. Implemented by `containers/`. What this
 * node cannot do throws UNAVAILABLE with the reason.
 */
export interface ContainerWork {
  /** Starts a program beside the container's own. */
  run(container: NodeContainer, request: ExecProcessRequest): Promise<ExecProcess>
  /** Its own streams; of one that does not run, from its next start on. */
  attach(container: NodeContainer, waiter: Waiter): Promise<ProcessSession>
  /** Of the terminal of its own program. */
  resize(container: NodeContainer, size: TerminalSize): Promise<void>
  /** Its exit code. */
  ended(
    container: NodeContainer,
    options: Waiter & { readonly condition: 'not-running' | 'next-exit' | 'removed' },
  ): Promise<number>
  /** @throws INVALID_ARGUMENT no such signal, FAILED_PRECONDITION it does not run */
  kill(container: NodeContainer, signalName: string): Promise<void>
  /**
   * A user's `pause` or `unpause`. Returns false if the container is in that state already.
   * @throws FAILED_PRECONDITION only a volume backup has paused it
   */
  freeze(container: NodeContainer, isFrozen: boolean): Promise<boolean>
  isFrozen(container: NodeContainer): Promise<boolean>
  /** As ps(1) shows them, by its own arguments. */
  processes(
    container: NodeContainer,
    psArguments: string,
  ): Promise<{ readonly titles: readonly string[]; readonly rows: readonly (readonly string[])[] }>
  usage(container: NodeContainer): Promise<ContainerUsage>
  /** What its own program wrote, in all its runs. */
  logs(container: NodeContainer, options: LogOptions): AsyncIterable<LogRecord>
  changes(container: NodeContainer): Promise<readonly FileChange[]>
  /** @throws NOT_FOUND */
  stat(container: NodeContainer, path: string): Promise<ContainerFile>
  /** A tar of the file or directory, under its last name; without a path, of all its own files. */
  read(container: NodeContainer, path?: string): AsyncIterable<Uint8Array>
  /** Unpacks a tar in a directory. @throws NOT_FOUND, INVALID_ARGUMENT */
  write(
    container: NodeContainer,
    path: string,
    options: {
      readonly tar: AsyncIterable<Uint8Array>
      /** A file takes no directory's place, nor the other way round. */
      readonly keepsKinds: boolean
      /** What is unpacked is the container's user's. */
      readonly ownedByUser: boolean
    },
  ): Promise<void>
}
