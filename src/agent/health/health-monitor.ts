/**
 * Monitors one running task. The monitor reports when the task is ready and, if the task has a
 * health check, when it becomes unhealthy. Monitoring runs concurrently with the wait for the
 * task's exit and does not count against the limit on concurrent task starts, so neither a slow
 * program nor a slow check delays other tasks.
 *
 * A task's checks never overlap, even if a check cannot be killed. All tasks share
 * `CONCURRENT_CHECKS_MAX` slots, and waiting for a slot does not count against a check's timeout.
 */
import { wallTimeText, type Clock } from '../../base/clock.ts'
import type { Semaphore } from '../../base/semaphore.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { CheckResult } from '../../runtime/executor.ts'
import { pause } from '../../base/deadline.ts'
import type { RunObserver } from '../run-observer.ts'
import type { HealthCheck } from '../../runtime/health/health-check.ts'
import type { HealthLog } from '../../runtime/health/health-log.ts'
import { HealthRecorder } from './health-recorder.ts'
import { HealthState } from './health-state.ts'
import { isConditionMet, findMissingPorts, type OpenPortReader } from './listening.ts'
import { formatListenCondition } from '../../runtime/health/readiness.ts'
import type { ListenCondition, Readiness, ServedPort } from '../../runtime/health/readiness.ts'
import type { ClockAndLog } from '../../base/components.ts'

/**
 * Maximum number of concurrent health checks on a node. Each uses one or two processes.
 * @limit nodes Health checks that run at a time. Further ones wait.
 */
export const CONCURRENT_CHECKS_MAX = 16

/** How long a task may take to start listening. After that, it counts as running anyway. */
export const LISTEN_TIMEOUT_MS = 15_000

/** How long to wait for the remaining ports once one is open. A task need not use them all. */
export const REMAINING_PORTS_TIMEOUT_MS = 5_000

/**
 * The interval for polling a task's ports grows from the minimum to the maximum. A poll through
 * /proc makes the kernel walk its connection table, which takes 5 to 12 ms of CPU time.
 */
const POLL_MS_MIN = 20
const POLL_MS_MAX = 500
const POLL_GROWTH = 2

/** Poll interval for a program that has missed the deadline to listen on its assigned port. */
const LATE_POLL_MS = 5_000

/** How often to check whether a paused container has been resumed. */
const PAUSED_POLL_MS = 1_000

export interface MonitorComponents extends ClockAndLog {
  readonly runtimes: Pick<Runtimes, 'check' | 'isFrozen' | 'watchPauses'>
  /** `CONCURRENT_CHECKS_MAX` slots, shared by all tasks. */
  readonly checkSlots: Semaphore
  /** Reads a task's open ports. Defaults to reading them from /proc. */
  readonly openPorts?: OpenPortReader | undefined
}

/** The task to monitor, with its last known health and the callbacks for changes. */
interface MonitoredTask {
  readonly id: string
  readonly directory: string
  readonly pid: number
  /** The task's address, if it runs in a sandbox. */
  readonly sandboxAddress?: string | undefined
  readonly ports: TaskStatus['ports']
  readonly readiness: Readiness
  /** Monotonic time at which the process started. */
  readonly startedMs: number
  /** Whether the task was ready before this daemon started monitoring it. */
  readonly wasReady: boolean
  /** The time that the task has to become healthy. If omitted, its check alone decides. */
  readonly allowedMs?: number | undefined
  /**
   * The health error, if the task was already unhealthy when this daemon started monitoring it.
   * Used only with `onUnhealthy`.
   */
  readonly lastHealthError?: string | undefined
  readonly onCheck?: RunObserver['onCheck'] | undefined
  /** Reports that the task is not ready yet. Called at most once, before `onReady`. */
  onWaiting(details: Partial<TaskStatus>): Promise<void>
  /** Reports that the task is ready. */
  onReady(details: Partial<TaskStatus>): Promise<void>
  /**
   * Reports that the task is unhealthy. If this callback is set, an unhealthy task keeps running
   * and may recover. Otherwise the task must be stopped.
   */
  readonly onUnhealthy?: ((reason: string) => Promise<void>) | undefined
}

/** Monitors a task until `signal` aborts. Resolves with the reason if it becomes unhealthy. */
export async function monitorTask(
  components: MonitorComponents,
  task: MonitoredTask,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { readiness } = task
  if (readiness.type === 'check') return runHealthChecks(components, task, readiness.check, signal)
  const details = task.wasReady
    ? {}
    : await untilListening(components, task, readiness.wish, signal)
  if (!signal.aborted) await task.onReady(details)
  if (details.err !== undefined) await untilListeningLate(components, task, readiness.wish, signal)
  return undefined
}

/** Clears the task's error if its program starts listening after the deadline. */
async function untilListeningLate(
  { clock, openPorts }: MonitorComponents,
  task: MonitoredTask,
  condition: ListenCondition,
  signal: AbortSignal,
): Promise<void> {
  const query = { pid: task.pid, condition: toHostPorts(condition, task.ports), viaLoopback: true }
  while (await pause(clock, LATE_POLL_MS, signal)) {
    if (!isConditionMet(query.condition, await findMissingPorts(query, openPorts))) continue
    await task.onReady({})
    return
  }
}

async function runHealthChecks(
  components: MonitorComponents,
  task: MonitoredTask,
  check: HealthCheck,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { clock } = components
  const { wasReady, lastHealthError, onUnhealthy, startedMs, allowedMs } = task
  const isUnhealthy = lastHealthError !== undefined && onUnhealthy !== undefined
  const known = wasReady ? 'healthy' : 'starting'
  await using recorder = await HealthRecorder.open(components.log, task)
  const initial = { startedMs, failures: recorder.failingStreak, allowedMs }
  const state = new HealthState(check, { ...initial, known: isUnhealthy ? 'unhealthy' : known })
  if (isUnhealthy) await onUnhealthy(lastHealthError)
  else await (wasReady ? task.onReady({ health: known }) : task.onWaiting({ health: known }))
  let last: CheckResult | undefined
  let isExcused = false
  for (;;) {
    if (!(await pause(clock, state.delayMs(clock.monotonicMs()), signal))) return undefined
    await untilResumed(components, task, signal)
    const before = state.status
    using pauses = components.runtimes.watchPauses(task.directory)
    const run = await runNextCheck(components, { task, check, last }, signal)
    if (signal.aborted || run === undefined) return undefined
    last = run.result
    isExcused = last.exitCode !== 0 && (await isDueToPause(components, task, pauses, isExcused))
    if (isExcused) continue
    const status = state.onResult(last.exitCode === 0, run.begunMs, clock.monotonicMs())
    await recorder.add(toLogEntry(clock, run), state.failures)
    if (status === before) continue
    if (status !== 'unhealthy') await task.onReady({ health: status })
    else if (task.onUnhealthy === undefined) return describeFailure(components, task, last)
    else await task.onUnhealthy(describeFailure(components, task, last))
  }
}

/**
 * A check that fails during a pause says nothing about the container. A pause that has ended
 * excuses only one failure in a row, because frequent copies would otherwise hide a hang.
 */
async function isDueToPause(
  { runtimes }: MonitorComponents,
  { directory }: MonitoredTask,
  pauses: { readonly wasPaused: boolean },
  wasExcused: boolean,
): Promise<boolean> {
  return (await runtimes.isFrozen(directory)) || (pauses.wasPaused && !wasExcused)
}

/** Waits while the container is paused, because checks would fail and make it unhealthy. */
async function untilResumed(
  { runtimes, clock }: MonitorComponents,
  { directory }: MonitoredTask,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted && (await runtimes.isFrozen(directory))) {
    await pause(clock, PAUSED_POLL_MS, signal)
  }
}

interface CheckRun {
  readonly begunMs: number
  readonly result: CheckResult
}

/** Describes a check that has just ended. */
function toLogEntry(clock: Clock, { begunMs, result }: CheckRun): HealthLog['results'][number] {
  const endedMs = clock.wallMs()
  return {
    startedAt: wallTimeText(endedMs - (clock.monotonicMs() - begunMs)),
    endedAt: wallTimeText(endedMs),
    exitCode: result.exitCode,
    output: result.output,
  }
}

/** Runs the next health check. Returns undefined if the check was cancelled before it started. */
async function runNextCheck(
  { runtimes, clock, checkSlots }: MonitorComponents,
  request: {
    readonly task: MonitoredTask
    readonly check: HealthCheck
    readonly last: CheckResult | undefined
  },
  signal: AbortSignal,
): Promise<CheckRun | undefined> {
  const { task, check, last } = request
  if (last !== undefined && !last.hasExited()) {
    const result = { ...last, exitCode: undefined, output: 'the last check could not be killed' }
    return { begunMs: clock.monotonicMs(), result }
  }
  try {
    return await checkSlots.run(signal, async () => {
      const begunMs = clock.monotonicMs()
      const { timeoutMs } = check
      const onResult = task.onCheck?.(check.argv)
      const result = await runtimes.check(task.directory, { timeoutMs, signal })
      onResult?.(result.exitCode)
      return { begunMs, result }
    })
  } catch (error) {
    if (signal.aborted) return undefined
    throw error
  }
}

/**
 * Returns the task's error. Every node stores it in clear text, so it must not quote the check's
 * output, which may contain secrets.
 */
function describeFailure(
  { log }: MonitorComponents,
  task: MonitoredTask,
  result: CheckResult,
): string {
  const { exitCode, output } = result
  log.info({ task: task.id, exitCode, output }, 'a task is unhealthy')
  const outcome = exitCode === undefined ? 'did not finish' : `exited with code ${exitCode}`
  return `unhealthy container (its check ${outcome}; see the output: skein inspect ${task.id})`
}

async function untilListening(
  { clock, log, openPorts }: MonitorComponents,
  task: MonitoredTask,
  condition: ListenCondition,
  signal: AbortSignal,
): Promise<Partial<TaskStatus>> {
  const query = {
    pid: task.pid,
    sandboxAddress: task.sandboxAddress,
    condition: toHostPorts(condition, task.ports),
    viaLoopback: hasMappedPorts(task),
  }
  let deadlineMs = clock.monotonicMs() + LISTEN_TIMEOUT_MS
  let pollMs = POLL_MS_MIN
  let missing: readonly ServedPort[] = query.condition.ports
  for (let polls = 0; ; polls += 1) {
    const before = missing.length
    missing = await findMissingPorts(query, openPorts)
    if (isConditionMet(query.condition, missing)) return {}
    const nowMs = clock.monotonicMs()
    if (before === query.condition.ports.length && missing.length < before) {
      deadlineMs = Math.min(deadlineMs, nowMs + REMAINING_PORTS_TIMEOUT_MS)
    }
    if (nowMs >= deadlineMs) break
    const text = formatListenCondition({ ...condition, ports: missing })
    if (polls === 0)
      await task.onWaiting({ message: `started, waiting for it to listen on ${text}` })
    if (!(await pause(clock, Math.min(pollMs, deadlineMs - nowMs), signal))) return {}
    pollMs = Math.min(pollMs * POLL_GROWTH, POLL_MS_MAX)
  }
  const text = formatListenCondition({ ...condition, ports: missing })
  log.warn({ task: task.id, ports: text }, 'a task does not listen on its ports')
  const message = `started, does not listen on ${text}`
  return hasMappedPorts(task)
    ? { message, err: describeClosedPorts(task.ports, missing) }
    : { message }
}

/**
 * Builds the task error for ports that are still closed. A program that ignores its assigned port
 * is unreachable, and only the user can fix that.
 */
function describeClosedPorts(ports: TaskStatus['ports'], missing: readonly ServedPort[]): string {
  const names = missing.map(({ port }) => {
    const target = ports?.find(({ hostPort }) => hostPort === port)?.targetPort
    return `port ${port} ($SKEIN_PORT_${target})`
  })
  return `nothing listens on ${names.join(', ')}: tasks here share the host's network and must use that port`
}

/**
 * Whether the task's ports are mapped to loopback ports on the host. This is how clients reach a
 * process that has no network of its own.
 */
function hasMappedPorts({ ports }: MonitoredTask): boolean {
  return ports !== undefined
}

/** Translates the condition's ports to host ports if the task's ports are mapped. */
function toHostPorts(condition: ListenCondition, ports: TaskStatus['ports']): ListenCondition {
  if (ports === undefined) return condition
  const mapped = condition.ports.flatMap(({ protocol, port }) => {
    const found =
      protocol === 'tcp' ? ports.find(({ targetPort }) => targetPort === port) : undefined
    return found === undefined ? [] : [{ protocol, port: found.hostPort }]
  })
  return { ...condition, ports: mapped }
}
