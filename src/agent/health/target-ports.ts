/**
 * Explains why a running task's published ports do not answer. While nothing listens on a target
 * port, the task's error says so. Tasks whose ports are mapped to loopback ports on the host are
 * left to `health-monitor.ts`, because their error has a different remedy.
 */
import type { Clock } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { formatListenCondition, type ServedPort } from '../../runtime/health/readiness.ts'
import type { Task, TaskStatus } from '../../store/tables/tasks.ts'
import { pause } from '../../base/deadline.ts'
import { findMissingPorts, type OpenPortReader } from './listening.ts'

/** Time that a program gets to open its ports after its first successful health check. */
const HEALTHY_GRACE_MS = 2_000

/** Poll interval while a port is closed. Polling ends once the ports are open. */
const POLL_MS = 5_000

interface PortComponents {
  readonly clock: Clock
  readonly openPorts?: OpenPortReader | undefined
}

/** A task that has reached the running state. */
export interface RunningTask {
  readonly pid: number
  /** The task's address, if it runs in a sandbox. */
  readonly sandboxAddress?: string | undefined
  readonly ports: Task['ports']
  status(): TaskStatus
  report(details: Partial<TaskStatus>): Promise<void>
}

/** Reports the task's closed target ports until they are open or `signal` aborts. */
export async function watchTargetPorts(
  components: PortComponents,
  task: RunningTask,
  signal: AbortSignal,
): Promise<void> {
  if (task.ports.length === 0) return
  const hasCheck = task.status().health !== undefined
  if (hasCheck && !(await pause(components.clock, HEALTHY_GRACE_MS, signal))) return
  let reported: string | undefined
  do {
    const err = await describeClosedPorts(components, task, hasCheck)
    const { err: current, health, container } = task.status()
    // Any other error, such as a failed health check, matters more.
    if (signal.aborted || (current !== undefined && current !== reported)) return
    if (err !== current) await task.report(withoutUndefined({ err, health, container }))
    reported = err
  } while (reported !== undefined && (await pause(components.clock, POLL_MS, signal)))
}

async function describeClosedPorts(
  { openPorts }: PortComponents,
  task: RunningTask,
  hasCheck: boolean,
): Promise<string | undefined> {
  const targets = new Map<string, ServedPort>()
  for (const { protocol, targetPort: port } of task.ports) {
    if (protocol !== 'sctp') targets.set(`${port}/${protocol}`, { protocol, port })
  }
  const { pid, sandboxAddress } = task
  const find = (ports: readonly ServedPort[], viaLoopback: boolean): Promise<ServedPort[]> =>
    findMissingPorts(
      { pid, sandboxAddress, condition: { ports, enough: 'all' }, viaLoopback },
      openPorts,
    )
  const closed = await find([...targets.values()], false)
  // A healthy program that serves one port may open the others on demand, as FTP servers do.
  if (closed.length === 0 || (hasCheck && closed.length < targets.size)) return undefined
  const names = formatListenCondition({ ports: closed, enough: 'any' })
  return (await find(closed, true)).length === 0
    ? `the program listens on target port ${names} only on localhost; make it listen on 0.0.0.0`
    : `nothing listens on target port ${names}`
}
