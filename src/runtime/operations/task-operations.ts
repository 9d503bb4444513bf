/**
 * User operations on a running task: exec, attach, pause, stats and so on. Executors expose them as
 * `operations`. An operation that the host does not support throws UNAVAILABLE with the reason.
 */
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from './process-session.ts'
import type { OpenReaders } from '../output/open-readers.ts'

/** Unless noted otherwise, methods throw FAILED_PRECONDITION if the task is not running. */
export interface TaskOperations {
  /** The open readers of the tasks' logs. */
  readonly logReaders: OpenReaders
  /**
   * Starts an exec process in the task's namespaces.
   * @throws INVALID_ARGUMENT, or RUNTIME_FAILED with a message from `start-failure.ts`
   */
  exec(directory: string, request: ExecProcessRequest): Promise<ExecProcess>
  /** Attaches to the main process. Earlier output is not replayed. */
  attach(directory: string): Promise<ProcessSession>
  /**
   * Attaches to a task that has not started yet, so that no output is missed.
   * @throws the signal's reason
   */
  attachAtStart(directory: string, signal: AbortSignal): Promise<ProcessSession>
  /** Resizes the main process's terminal. Does nothing if it has none. */
  resize(directory: string, size: TerminalSize): Promise<void>
  /** Sends a signal to the main process. */
  signal(directory: string, signalNumber: number): Promise<void>
  /** Pauses or resumes all of the task's processes. */
  setFrozen(directory: string, isFrozen: boolean): Promise<void>
  /** Returns false if the task is not running. */
  isFrozen(directory: string): Promise<boolean>
  /** Returns the host PIDs of the task's processes. */
  processes(directory: string): Promise<readonly number[]>
  usage(directory: string): Promise<ContainerUsage>
  /** Returns the path of the task's root file system, with or without its mounts. */
  root(directory: string, options: { readonly withMounts: boolean }): Promise<string>
}
