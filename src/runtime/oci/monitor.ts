/**
 * A monitor is the small process that stays with a container, writes its log and records its exit
 * code, even while the daemon is down. Both implementations use the same files (`task-files.ts`).
 */
import type { TaskPlan } from '../executor.ts'
import { journalFields, type JournalFields } from '../output/journal.ts'
import { logLimits } from '../output/log-limits.ts'
import { isSharedBind } from '../shared/propagation.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { buildTaskScope, type TaskScope } from '../shared/task-scope.ts'
import type { OciRuntime } from './runtime.ts'

export interface MonitorOptions {
  /** Use a terminal for the standard streams. Only conmon supports this. */
  readonly hasTerminal: boolean
  /** If false, the container's output is discarded. */
  readonly keepsLog: boolean
  /** Set if the output also goes to the journal. Only conmon supports this. */
  readonly journal: JournalFields | undefined
  /** Size at which the monitor replaces its log file. Only conmon supports this. */
  readonly logBytesMax: number
  /**
   * When the container's stdin is closed: as soon as the first client closes its own, or never.
   * `none` means that the container has no stdin. Only conmon supports this.
   */
  readonly input: 'none' | 'first client' | 'never'
  /** Whether the container's mounts must be able to propagate to the host. */
  readonly hasSharedBinds: boolean
  /** The systemd scope for the monitor and its container. Defaults to the daemon's cgroup. */
  readonly scope: TaskScope | undefined
}

export function monitorOptions(
  plan: TaskPlan,
  host: { readonly hasScopes: boolean; readonly supportsTerminal: boolean },
): MonitorOptions {
  const { ContainerSpec: container, LogDriver: driver } = plan.task.spec
  // A terminal stays open after a client has detached, so that the next one can type.
  const endsInput = plan.local?.endsInput === true && container.TTY !== true
  const closeStdinWhen = endsInput ? 'first client' : 'never'
  return {
    hasTerminal: container.TTY === true && host.supportsTerminal,
    keepsLog: driver?.Name !== 'none',
    journal: journalFields(plan),
    logBytesMax: logLimits(driver).conmonFileBytes,
    input: container.OpenStdin === true ? closeStdinWhen : 'none',
    hasSharedBinds: (container.Mounts ?? []).some(isSharedBind),
    scope: host.hasScopes ? buildTaskScope(plan) : undefined,
  }
}

/** Creates, starts and watches a container. */
export interface Monitor {
  readonly name: 'conmon' | 'sh'
  /**
   * Creates the container from the bundle in `files` without starting its process.
   * @returns its PID, or undefined if this monitor can only create and start in one step
   * @throws RUNTIME_FAILED with the runtime's error message
   */
  create(
    runtime: OciRuntime,
    files: TaskFiles,
    options: MonitorOptions,
  ): Promise<number | undefined>
  /**
   * Starts the container and returns its PID.
   * @throws RUNTIME_FAILED
   */
  start(runtime: OciRuntime, files: TaskFiles, options: MonitorOptions): Promise<number>
}
