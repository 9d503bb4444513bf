/**
 * Runs tasks as systemd units. Each task has its own scope, which contains its monitor and its
 * container, so stopping or restarting the daemon's unit does not affect the task. At shutdown,
 * systemd stops the daemon first, so that it cannot start replacements. The tasks are then stopped
 * by `setup/system/shutdown-unit.ts`, and systemd sends SIGTERM to whatever is left in a scope.
 *
 * Scopes are used only with cgroup v2, where a group holds either processes or other groups. The
 * scope's subtree is delegated to us (`Delegate=`, systemd.resource-control(5)), and the monitor
 * moves into a sibling of the container's group.
 */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { SwarmError, errorText } from '../../base/errors.ts'
import { runCommand, runTool, toolEnvironment } from '../../host/run-command.ts'
import { findTool } from '../../host/find-tool.ts'
import { TASK_SLICE } from '../../host/unit-names.ts'
import type { TaskPlan } from '../task-plan.ts'
import { stopGraceMs } from './stop-process.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'

/** A standalone container is described by the ID that `ps` shows, because its name may change. */
const SHORT_ID_DIGITS = 12

/** Creates and joins the cgroup $0, then executes the command. PID 0 means the writer itself. */
const ENTER_CGROUP_SCRIPT = 'mkdir "$0" && echo 0 >"$0/cgroup.procs" && exec "$@"'

export interface TaskScope {
  readonly taskId: string
  /** The slice that contains the scope. Defaults to `skein.slice`. */
  readonly slice?: string
  readonly description: string
  /** systemd keeps this directory's file system mounted until the scope has ended. */
  readonly directory: string
  /** Time between SIGTERM and SIGKILL if systemd itself has to stop the task. */
  readonly graceMs: number
}

/**
 * Tests whether tasks can run in systemd scopes.
 * @param id an unused task ID for the test scope
 * @returns true if they can, false if the host does not support scopes, or systemd's error message
 * if the test fails
 */
export async function probeScopes(id: string): Promise<boolean | string> {
  const isPossible =
    process.getuid?.() === 0 &&
    existsSync('/run/systemd/system') &&
    existsSync(`${CGROUP_ROOT}/cgroup.controllers`) &&
    findTool('systemd-run') !== undefined
  if (!isPossible) return false
  try {
    await runTool(
      inScope({ taskId: id, description: 'Skein test', directory: '/', graceMs: 0 }, ['true']),
    )
    return true
  } catch (error) {
    return errorText(error)
  }
}

/** Returns the cgroup path of a task's scope, as seen from systemd's cgroup namespace. */
export function scopeCgroup(taskId: string, slice = TASK_SLICE): string {
  return `${sliceCgroup(slice)}/${unitName(taskId)}`
}

/** Whether a parent cgroup is the name of a systemd slice, as opposed to a path. */
export function isSlice(parent: string): boolean {
  return parent.endsWith('.slice') && !parent.includes('/')
}

/** Returns the cgroup path of a slice. Dashes nest: `a-b.slice` is `/a.slice/a-b.slice`. */
export function sliceCgroup(slice: string): string {
  const words = slice.slice(0, -'.slice'.length).split('-')
  return words.map((_, index) => `/${words.slice(0, index + 1).join('-')}.slice`).join('')
}

/** Returns the slice for a container's scope. */
export function sliceOf({ cgroupParent: parent = '' }: TaskPlan['local'] = {}): string {
  return isSlice(parent) ? parent : TASK_SLICE
}

export function buildTaskScope({ task, directory, local }: TaskPlan): TaskScope {
  const graceMs = stopGraceMs(task.spec.ContainerSpec)
  return {
    taskId: task.id,
    slice: sliceOf(local),
    description:
      local === undefined
        ? `Skein task of ${task.serviceName}`
        : `Skein container ${task.id.slice(0, SHORT_ID_DIGITS)}`,
    directory,
    graceMs,
  }
}

/**
 * Wraps `argv` to run in a new scope. Returns it unchanged if `scope` is undefined.
 *
 * Dollar signs in `argv` must reach the program. systemd 258 and later expand them as variables,
 * and 254 to 257 print a warning about them, unless expansion is switched off. Older versions
 * leave them alone, and reject that option.
 */
export function inScope(
  scope: TaskScope | undefined,
  argv: readonly string[],
  readHelp: () => string = systemdRunHelp,
): readonly string[] {
  if (scope === undefined) return argv
  const { taskId, slice = TASK_SLICE, description, directory, graceMs } = scope
  const properties = [
    'Delegate=yes',
    'TasksMax=infinity',
    `TimeoutStopSec=${graceMs === Infinity ? 'infinity' : `${Math.max(1, Math.round(graceMs))}ms`}`,
    // systemd stops units in the reverse of their start order.
    'Before=skein.service',
    `RequiresMountsFor=${JSON.stringify(directory)}`,
  ]
  return [
    'systemd-run',
    '--scope',
    '--quiet',
    '--collect',
    ...(readHelp().includes('--expand-environment') ? ['--expand-environment=no'] : []),
    `--description=${description}`,
    `--slice=${slice}`,
    `--unit=${unitName(taskId)}`,
    ...properties.map((property) => `--property=${property}`),
    'sh',
    '-c',
    ENTER_CGROUP_SCRIPT,
    `${CGROUP_ROOT}${scopeCgroup(taskId, slice)}/monitor`,
    ...argv,
  ]
}

let cachedHelp = ''

/** Lists the options of systemd-run. If it cannot be run, starting the task will report that. */
function systemdRunHelp(): string {
  if (cachedHelp === '') {
    const { status, stdout } = spawnSync('systemd-run', ['--help'], { env: toolEnvironment() })
    if (status === 0) cachedHelp = stdout.toString()
  }
  return cachedHelp
}

/** Stops a scope that an interrupted attempt left behind, so that its name can be reused. */
export async function stopScope({ taskId, slice }: TaskScope): Promise<void> {
  if (!existsSync(CGROUP_ROOT + scopeCgroup(taskId, slice))) return
  const { code, stderr } = await runCommand(['systemctl', 'stop', unitName(taskId)])
  // The scope may have ended by itself in the meantime.
  if (code === 0 || stderr.includes('not loaded')) return
  throw new SwarmError('RUNTIME_FAILED', `${unitName(taskId)}: ${stderr.trim()}`)
}

function unitName(taskId: string): string {
  return `skein-${taskId}.scope`
}
