/** The API's interfaces to the containers on this node. Implemented by `containers/`. */
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../runtime/operations/process-session.ts'
import type { TemporaryPause } from './pauses.ts'
import type { StandaloneContainerState } from '../runtime/standalone-container.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { LogOptions, LogRecord } from '../logs/interfaces.ts'

/** A container on this node: either a service task's or a standalone one from `docker run`. */
export interface NodeContainer {
  readonly id: string
  /** The name, without Docker's leading slash. */
  readonly name: string
  /** The container's spec and observed status. A standalone container's task has no service. */
  readonly task: Task
  /** Set only for standalone containers. */
  readonly local?: StandaloneContainerState | undefined
}

/** All containers on this node, whether or not it is in a swarm. */
export interface NodeContainers {
  /** Lists the containers, including exited ones that have not been removed yet. */
  list(): readonly NodeContainer[]
  /**
   * Finds a container by ID, name or ID prefix, as Docker does.
   * @throws NOT_FOUND, or INVALID_ARGUMENT if the prefix is ambiguous
   */
  find(reference: string): NodeContainer
}

interface WaitOptions {
  readonly signal: AbortSignal
}

/** Metadata of a file in a container, as `cp` requests it. */
export interface ContainerFile {
  /** The base name. */
  readonly name: string
  readonly sizeBytes: number
  /** The mode from stat(2), including the file type. */
  readonly mode: number
  readonly modifiedMs: number
  /** The target of a symbolic link; empty for other files. */
  readonly linkTarget: string
}

/** A change to a file since the container was created. */
export interface FileChange {
  readonly path: string
  readonly kind: 'modified' | 'added' | 'deleted'
}

/** A container's changes as an image layer. A stopped container cannot start until it is closed. */
export interface ContainerLayer extends AsyncDisposable {
  /** A reference to the image that the container was created from. */
  readonly image: string
  /** The uncompressed layer. The files are read as it is consumed. */
  readonly tar: AsyncIterable<Uint8Array>
}

/**
 * Operations on containers other than their lifecycle. Implemented by `containers/`. An operation
 * that this node does not support throws UNAVAILABLE with the reason.
 */
export interface ContainerOperations {
  /** Starts an exec process in the container. */
  run(container: NodeContainer, request: ExecProcessRequest): Promise<ExecProcess>
  /** Attaches to the main process. If the container is stopped, attaches at its next start. */
  attach(container: NodeContainer, options: WaitOptions): Promise<ProcessSession>
  /** Resizes the terminal of the main process. */
  resize(container: NodeContainer, size: TerminalSize): Promise<void>
  /** Waits until `inspect` shows that `condition` is met, and returns the exit code. */
  waitForExit(
    container: NodeContainer,
    options: WaitOptions & { readonly condition: 'not-running' | 'next-exit' | 'removed' },
  ): Promise<number>
  /** @throws INVALID_ARGUMENT for an unknown signal, FAILED_PRECONDITION if it is not running */
  kill(container: NodeContainer, signalName: string): Promise<void>
  /**
   * Pauses or unpauses the container at a user's request. Returns false if it is already in that
   * state.
   * @throws FAILED_PRECONDITION if the container was paused by a volume backup and not by a user
   */
  setPaused(container: NodeContainer, isFrozen: boolean): Promise<boolean>
  /** Keeps a container paused for a backup until the result is disposed of. */
  pauseTemporarily(container: NodeContainer): Promise<TemporaryPause>
  isFrozen(container: NodeContainer): Promise<boolean>
  /** Lists the container's processes by running ps(1) with the given arguments. */
  processes(
    container: NodeContainer,
    psArguments: string,
  ): Promise<{ readonly titles: readonly string[]; readonly rows: readonly (readonly string[])[] }>
  usage(container: NodeContainer): Promise<ContainerUsage>
  /** Reads the output of the main process, across all its runs. */
  logs(container: NodeContainer, options: LogOptions): AsyncIterable<readonly LogRecord[]>
  changes(container: NodeContainer): Promise<readonly FileChange[]>
  /** With `pause`, a running container is paused while the layer is being read. */
  openLayer(container: NodeContainer, options: { readonly pause: boolean }): Promise<ContainerLayer>
  /** @throws NOT_FOUND */
  stat(container: NodeContainer, path: string): Promise<ContainerFile>
  /**
   * Returns a tar archive of the file or directory, stored under its base name. Without a path, the
   * archive contains the container's whole root file system.
   */
  read(container: NodeContainer, path?: string): AsyncIterable<Uint8Array>
  /** Extracts a tar archive into a directory. @throws NOT_FOUND, INVALID_ARGUMENT */
  write(
    container: NodeContainer,
    path: string,
    options: {
      readonly tar: AsyncIterable<Uint8Array>
      /** Refuses to replace a directory with a file, or a file with a directory. */
      readonly noOverwriteDirNonDir: boolean
      /** Makes the container's user the owner of the extracted files. */
      readonly ownedByUser: boolean
    },
  ): Promise<void>
}
