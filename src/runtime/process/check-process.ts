/**
 * What runs beside a supervised process, health checks among it: with its files as root, its user,
 * environment and directory. Like the task it is in no cgroup of its own.
 */
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { runCheck } from '../health/run-check.ts'
import type { CheckCommand } from '../health/run-check.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { writeHidden } from '../shared/memory-files.ts'
import type { CheckResult } from '../executor.ts'
import { isAlive } from '../../host/process-identity.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { withSafeEnvironment } from './guest-environment.ts'
import { canMount, enterRoot, joinNamespaces } from './launch-script.ts'
import type { Entry, EntryTools, ProcessMode } from './launch-script.ts'

const CHECK_FILE = 'check.json'

/** What the task directory keeps for it; only this module writes the file. */
export interface ProcessCheck extends Omit<Entry, 'root'> {
  /** The health check; empty: it has none. */
  readonly argv: readonly string[]
  readonly env: readonly string[]
  /** The task's own: a later daemon may start tasks another way. */
  readonly mode?: ProcessMode
}

/** Writes what {@link checkProcess} runs. */
export async function writeProcessCheck(directory: string, check: ProcessCheck): Promise<void> {
  const { argv, env, cwd, user, shown, mode } = check
  const document = JSON.stringify({ argv, env, cwd, user, shown, mode })
  await writeHidden(directory, CHECK_FILE, document)
}

/** Runs the check of a running task. */
export async function checkProcess(
  { clock, tools }: { readonly clock: Clock; readonly tools: EntryTools },
  files: TaskFiles,
  options: { readonly timeoutMs: number; readonly signal: AbortSignal },
): Promise<CheckResult> {
  const check = await readProcessCheck(files)
  const mark = await files.readProcess()
  if (check === undefined || mark === undefined || !isAlive(mark)) {
    return { exitCode: undefined, output: 'the task is not running', isGone: () => true }
  }
  const place = { pid: mark.pid, directory: files.directory }
  return runCheck(clock, { ...commandBeside(check, tools, place), ...options })
}

/** Undefined: of a task without a health check that an older release began. */
export async function readProcessCheck(files: TaskFiles): Promise<ProcessCheck | undefined> {
  return (await readJsonFile(join(files.directory, CHECK_FILE))) as ProcessCheck | undefined
}

/** Brings `check.argv` into the files and namespaces of the process `pid`. */
export function commandBeside(
  check: ProcessCheck,
  tools: EntryTools,
  { pid, directory }: { readonly pid: number; readonly directory: string },
): Pick<CheckCommand, 'argv' | 'env'> {
  const { cwd, user, shown } = check
  const { argv, env: variables } = withSafeEnvironment(check)
  const mode = modeOf(check)
  const env = Object.fromEntries(variables.map(variable))
  const root = canMount(mode) ? `/proc/${pid}/root` : join(directory, 'rootfs')
  const [tool = '', ...words] = enterRoot(mode, tools, { root, cwd, user, shown }, 'check')
  const namespaces = canMount(mode) ? joinNamespaces(mode, pid) : []
  return { argv: [tool, ...namespaces, ...words, ...argv], env }
}

/** Files of older releases, which had no copies, do not name a mode. */
export function modeOf({ mode }: ProcessCheck): ProcessMode {
  return mode ?? (process.getuid?.() === 0 ? 'chroot' : 'user-chroot')
}

function variable(entry: string): [string, string] {
  const separator = entry.indexOf('=')
  return [entry.slice(0, separator), entry.slice(separator + 1)]
}
