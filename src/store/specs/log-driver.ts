/** A service's log settings. The logs are stored on the nodes that run its tasks. */
import { parseBytes, parseUint } from '../../formats/quantity.ts'
import type { TaskSpec } from './spec.ts'
import type { Task } from '../tables/tasks.ts'

type LogDriver = TaskSpec['LogDriver']

/** The driver that also sends a task's output to the node's systemd journal. */
export const JOURNALD = 'journald'

/** Returns a task's log driver: its service's, or else the swarm default recorded in the task. */
export function logDriverOf({ spec, logDriver }: Pick<Task, 'spec' | 'logDriver'>): LogDriver {
  return spec.LogDriver ?? logDriver
}

/**
 * The size limit of a task's log in bytes: `max-file` times `max-size`. Returns undefined if
 * `max-size` is not set, and NaN if an option is not valid.
 */
export function maxLogBytes(driver: LogDriver): number | undefined {
  const { 'max-size': size, 'max-file': files = '1' } = driver?.Options ?? {}
  if (size === undefined || size === '-1') return undefined
  const bytes = parseBytes(size) * parseUint(files)
  return bytes > 0 ? bytes : NaN
}
