/**
 * Monitors: the small process that stays with a container, keeps its log and writes its exit code,
 * whatever happens to the daemon. Two implementations, one protocol on disk (`task-files.ts`).
 */
import type { TaskFiles } from '../shared/task-files.ts'
import type { TaskScope } from '../shared/task-scope.ts'
import type { OciRuntime } from './runtime.ts'

/** What a container wants of its monitor. */
export interface MonitorWishes {
  /** A terminal as its standard streams. Only conmon has them. */
  readonly hasTerminal: boolean
  /** False: what it prints is dropped. */
  readonly keepsLog: boolean
  /** Size at which the monitor replaces its log file by itself. Only conmon can be told. */
  readonly logBytesMax: number
  /** Whether it has standard input, and when that ends. Only conmon can be told. */
  readonly input: 'none' | 'first client' | 'never'
  /** Where it runs, with its container; absent: among the daemon's processes. */
  readonly scope: TaskScope | undefined
}

/** How a container is created, started and watched. */
export interface Monitor {
  readonly name: 'conmon' | 'sh'
  /**
   * Creates the container of the bundle in `files` without letting its process run.
   * @returns its pid, or undefined when this monitor can only create and start in one step
   * @throws RUNTIME_FAILED with the runtime's words
   */
  create(runtime: OciRuntime, files: TaskFiles, wishes: MonitorWishes): Promise<number | undefined>
  /** Lets it run. @returns its pid. @throws RUNTIME_FAILED */
  start(runtime: OciRuntime, files: TaskFiles, wishes: MonitorWishes): Promise<number>
}
