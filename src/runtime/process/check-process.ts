/**
 * Runs health checks and exec processes for a supervised process, using its root directory, user,
 * environment and working directory. Like the task itself, they have no cgroup of their own.
 */
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { runCheck, type CheckCommand } from '../health/run-check.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { writeSensitiveFile } from '../shared/memory-files.ts'
import type { CheckResult } from '../executor.ts'
import { isAlive } from '../../host/process-identity.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { withSafeEnvironment } from './guest-environment.ts'
import { canMount, enterRoot, joinNamespaces } from './launch-script.ts'
import type { ProcessEntry, EntryTools, ProcessMode } from './launch-script.ts'

const CHECK_FILE = 'check.json'

/**
 * The settings for running health checks and exec processes, stored in the task directory. Only
 * this module writes the file.
 */
export interface ProcessCheck extends Omit<ProcessEntry, 'root'> {
  /** The health check command, or empty if the task has none. */
  readonly argv: readonly string[]
  readonly env: readonly string[]
  /**
   * The mode that the task was started in. It is recorded because the daemon may use a different
   * mode after a restart.
   */
  readonly mode?: ProcessMode
}

/** Writes the settings that {@link runProcessHealthCheck} uses. */
export async function writeProcessCheck(directory: string, check: ProcessCheck): Promise<void> {
  const { argv, env, cwd, user, shown, mode } = check
  const document = JSON.stringify({ argv, env, cwd, user, shown, mode })
  await writeSensitiveFile(directory, CHECK_FILE, document)
}

/** Runs a running task's health check. */
export async function runProcessHealthCheck(
  { clock, tools }: { readonly clock: Clock; readonly tools: EntryTools },
  files: TaskFiles,
  options: { readonly timeoutMs: number; readonly signal: AbortSignal },
): Promise<CheckResult> {
  const check = await readProcessCheck(files)
  const identity = await files.readProcess()
  if (check === undefined || identity === undefined || !isAlive(identity)) {
    return { exitCode: undefined, output: 'the task is not running', hasExited: () => true }
  }
  const task = { pid: identity.pid, directory: files.directory }
  return runCheck(clock, { ...commandInTask(check, tools, task), ...options })
}

/**
 * Reads the stored settings. Returns undefined for a task that an older release started without a
 * health check.
 */
export async function readProcessCheck(files: TaskFiles): Promise<ProcessCheck | undefined> {
  return (await readJsonFile(join(files.directory, CHECK_FILE))) as ProcessCheck | undefined
}

/** Builds the command that runs `check.argv` in the root and namespaces of process `pid`. */
export function commandInTask(
  check: ProcessCheck,
  tools: EntryTools,
  { pid, directory }: { readonly pid: number; readonly directory: string },
): Pick<CheckCommand, 'argv' | 'env'> {
  const { cwd, user, shown } = check
  const { argv, env: variables } = withSafeEnvironment(check)
  const mode = effectiveMode(check)
  const env = Object.fromEntries(variables.map(splitVariable))
  const root = canMount(mode) ? `/proc/${pid}/root` : join(directory, 'rootfs')
  const [tool = '', ...args] = enterRoot(mode, tools, { root, cwd, user, shown }, 'check')
  const namespaces = canMount(mode) ? joinNamespaces(mode, pid) : []
  return { argv: [tool, ...namespaces, ...args, ...argv], env }
}

/**
 * Returns the mode that the task was started in. Older releases did not record it, but they only
 * had the `chroot` and `user-chroot` modes.
 */
export function effectiveMode({ mode }: ProcessCheck): ProcessMode {
  return mode ?? (process.getuid?.() === 0 ? 'chroot' : 'user-chroot')
}

function splitVariable(entry: string): [string, string] {
  const separator = entry.indexOf('=')
  return [entry.slice(0, separator), entry.slice(separator + 1)]
}
