/**
 * Tasks as units of systemd. Each has a scope for its monitor and its container, so that what
 * happens to the daemon's unit does not reach them. When the machine goes down, systemd ends them
 * after the daemon, which would start successors, and within the time that their service grants.
 *
 * Only with version 2 of cgroups, where a group holds either processes or other groups: below its
 * own the scope is ours (`Delegate=`, systemd.resource-control(5)), and the monitor moves into a
 * group beside the container's.
 */
import { existsSync } from 'node:fs'
import { SwarmError, errorText } from '../../base/errors.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { findTool } from '../../host/find-tool.ts'
import type { TaskPlan } from '../executor.ts'
import { stopGraceMs } from './stop-process.ts'

/** Set limits of this unit for all tasks together. */
const SLICE = 'skein.slice'
const CGROUPS = '/sys/fs/cgroup'

/** Enters the group $0 and becomes the command. */
const ENTER = 'mkdir "$0" && echo $$ >"$0/cgroup.procs" && exec "$@"'

/** A scope to make. */
export interface TaskScope {
  readonly taskId: string
  /** Names it to people who list units. */
  readonly serviceName: string
  /** Its file system is unmounted after the scope has ended. */
  readonly directory: string
  /** Between SIGTERM and SIGKILL when the machine goes down. */
  readonly graceMs: number
}

/**
 * Whether tasks can have scopes here.
 * @param id of no task, for a trial
 * @returns false where no systemd would know them, and its words where it refuses
 */
export async function tryScopes(id: string): Promise<boolean | string> {
  const isPossible =
    process.getuid?.() === 0 &&
    existsSync('/run/systemd/system') &&
    existsSync(`${CGROUPS}/cgroup.controllers`) &&
    findTool('systemd-run') !== undefined
  if (!isPossible) return false
  try {
    await runTool(
      inScope({ taskId: id, serviceName: 'trial', directory: '/', graceMs: 0 }, ['true']),
    )
    return true
  } catch (error) {
    return errorText(error)
  }
}

/** The group of a task's scope, as the kernel shows it to systemd's processes. */
export function groupOfScope(taskId: string): string {
  return `/${SLICE}/${unitOf(taskId)}`
}

/** What a task's scope must grant. */
export function scopeOf({ task, directory }: TaskPlan): TaskScope {
  const graceMs = stopGraceMs(task.spec.ContainerSpec)
  return { taskId: task.id, serviceName: task.serviceName, directory, graceMs }
}

/** `argv`, to be run in a new scope if there is one to make. */
export function inScope(scope: TaskScope | undefined, argv: readonly string[]): readonly string[] {
  if (scope === undefined) return argv
  const { taskId, serviceName, directory, graceMs } = scope
  const properties = [
    'Delegate=yes',
    'TasksMax=infinity',
    `TimeoutStopSec=${Math.max(1, Math.round(graceMs))}ms`,
    // What is before another at the start ends after it.
    'Before=skein.service',
    `RequiresMountsFor=${JSON.stringify(directory)}`,
  ]
  return [
    'systemd-run',
    '--scope',
    '--quiet',
    '--collect',
    `--description=Skein task of ${serviceName}`,
    `--slice=${SLICE}`,
    `--unit=${unitOf(taskId)}`,
    ...properties.map((property) => `--property=${property}`),
    'sh',
    '-c',
    ENTER,
    `${CGROUPS}${groupOfScope(taskId)}/monitor`,
    ...argv,
  ]
}

/** Ends what an interrupted attempt left in the task's scope: no second one can have its name. */
export async function endScope(taskId: string): Promise<void> {
  if (!existsSync(CGROUPS + groupOfScope(taskId))) return
  const { code, stderr } = await runCommand(['systemctl', 'stop', unitOf(taskId)])
  // It may have ended by itself meanwhile.
  if (code === 0 || stderr.includes('not loaded')) return
  throw new SwarmError('RUNTIME_FAILED', `${unitOf(taskId)}: ${stderr.trim()}`)
}

function unitOf(taskId: string): string {
  return `skein-${taskId}.scope`
}
