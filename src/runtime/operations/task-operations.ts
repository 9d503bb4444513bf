/**
 * What people do with a running task: look into it, run something beside it, hold it. Executors
 * declare it as their `work`; what a host cannot do throws UNAVAILABLE with the reason.
 */
import type {
  ContainerUsage,
  ExtraProgram,
  ExtraProgramRequest,
  ProgramSession,
  TerminalSize,
} from './process-session.ts'
import type { OpenReaders } from '../output/open-readers.ts'

/** See the module. All of it throws FAILED_PRECONDITION for a task that does not run. */
export interface TaskWork {
  /** The clients that are reading the tasks' logs. */
  readonly logReaders: OpenReaders
  /** Starts a program beside the task's own, in its namespaces. @throws INVALID_ARGUMENT */
  run(directory: string, request: ExtraProgramRequest): Promise<ExtraProgram>
  /** The streams of the task's own program, from now on. */
  attach(directory: string): Promise<ProgramSession>
  /** The same of a task that is not there yet, from its start on. @throws the signal's reason */
  attachAtStart(directory: string, signal: AbortSignal): Promise<ProgramSession>
  /** Of the terminal of the task's own program; does nothing when it has none. */
  resize(directory: string, size: TerminalSize): Promise<void>
  /** To its first process. */
  signal(directory: string, signalNumber: number): Promise<void>
  /** Holds all of its processes, or lets them go on. */
  freeze(directory: string, isFrozen: boolean): Promise<void>
  /** False for what does not run. */
  isFrozen(directory: string): Promise<boolean>
  /** Pids on this host. */
  processes(directory: string): Promise<readonly number[]>
  usage(directory: string): Promise<ContainerUsage>
  /** The directory of its files: as it sees them itself, or without its mounts. */
  root(directory: string, options: { readonly withMounts: boolean }): Promise<string>
}
