/**
 * How Skein reaches the processes and files of a running container. On the host's kernel it does so
 * directly. In a sandbox, the PID that the runtime reports belongs to the sandbox's own kernel, so
 * everything has to go through the runtime (`sandbox/`).
 */
import type { Clock } from '../../base/clock.ts'
import { signalProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import type { Capabilities } from '../capabilities.ts'
import type { TaskPlan } from '../executor.ts'
import type { Thaw } from '../../host/keeper/keeper.ts'
import { howToThaw, isFrozen, setFrozen } from '../operations/freezer.ts'
import type { TerminalSize } from '../operations/process-session.ts'
import { resizeProcessTerminal } from '../operations/terminal.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import type { LimitKind } from '../standalone-container.ts'
import { killCheckProcesses } from './check-container.ts'
import type { OciSpec } from './spec.ts'

/** `pid` and `init` are the process that the runtime reported when it created the container. */
export interface ContainerAccess {
  /** Signals the main process. Returns false if it has exited. */
  signal(files: TaskFiles, init: ProcessIdentity, signal: number): boolean | Promise<boolean>
  isFrozen(files: TaskFiles, pid: number): Promise<boolean>
  setFrozen(files: TaskFiles, pid: number, isFrozen: boolean): Promise<void>
  howToThaw(files: TaskFiles, pid: number): Promise<Thaw | undefined>
  /** Resizes the main process's terminal. */
  resize(files: TaskFiles, pid: number, size: TerminalSize): void | Promise<void>
  /** Returns the host path of the container's root, including its mounts. */
  root(files: TaskFiles, pid: number): Promise<string>
  /** Kills whatever is left of the container's health checks. */
  killChecks(files: TaskFiles): Promise<void>
}

/** How a runtime whose containers have their own kernel differs from crun and runc. */
export interface Sandbox {
  /** Replaces parts of {@link hostAccess}. The capabilities must not depend on the other parts. */
  readonly access: Partial<ContainerAccess>
  /** Whether killing the reported process kills everything in the sandbox. */
  readonly supportsLeases: boolean
  readonly unenforcedLimits: readonly LimitKind[]
  /** Returns the capabilities that work, given those of an ordinary container. */
  capabilities(ordinary: Omit<Capabilities, 'reload'>): Partial<Capabilities>
  /** @throws INVALID_ARGUMENT if the runtime would ignore part of the plan */
  adapt(spec: OciSpec, plan: TaskPlan): Promise<OciSpec>
  /** Returns a clearer error for a failure to start, if it is a known one. */
  explain?(error: unknown): Error | undefined
}

export function hostAccess(clock: Clock): ContainerAccess {
  return {
    signal: (_files, init, signal) => signalProcess(init, signal),
    isFrozen: ({ id }, pid) => isFrozen(pid, id),
    howToThaw: ({ id }, pid) => howToThaw(pid, id),
    setFrozen: ({ id }, pid, frozen) => setFrozen(clock, { pid, id }, frozen),
    resize: (_files, pid, size) => resizeProcessTerminal(pid, size),
    root: (_files, pid) => Promise.resolve(`/proc/${pid}/root`),
    killChecks: killCheckProcesses,
  }
}
