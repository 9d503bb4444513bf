/** Explains a failed deployment with the failed task's reason, health check and last log lines. */
import { ApiError, ConnectionError } from '../../client/connection.ts'
import { readFrames } from '../../formats/log-stream.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { createNameResolver } from './task-names.ts'
import { CommandError } from '../../base/command-error.ts'
import type { Failure } from './progress-state.ts'
import { latestTask, taskError } from '../../api/problems/task-history.ts'
import type { ContainerDetailsJson } from '../../api/containers/container-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'

const LOG_LINES = 10
const LOG_LINE_LENGTH_MAX = 1000

/** How long to wait for logs, which may have to come from a node that is not responding. */
const LOG_TIMEOUT_MS = 5000

/** Returns the lines that describe the task behind a failure. */
export async function describeFailedTask(
  api: SwarmApi,
  service: ServiceJson,
  { taskId, hasNoTask }: Pick<Failure, 'taskId' | 'hasNoTask'>,
): Promise<string[]> {
  if (hasNoTask === true) return []
  const [tasks, nodes] = await Promise.all([
    api.tasks(filterQuery({ service: [service.ID] })),
    api.nodes(),
  ])
  // A completed rollback no longer names its task, and old tasks are eventually deleted.
  const task =
    tasks.find(({ ID }) => ID === taskId) ??
    latestTask(tasks.filter((other) => taskError(other) !== ''))
  if (task === undefined) return []
  const names = createNameResolver([service], nodes)(task)
  const location = names.node === '' ? '' : ` on ${names.node}`
  const reason = taskError(task) || task.Status.State
  const wasEvicted = task.Status.State === 'rejected' || task.Status.State === 'orphaned'
  const hasExited = task.Status.ContainerStatus !== undefined && !wasEvicted
  const details = hasExited
    ? await Promise.all([describeCheck(api, task), describeLogs(api, task)])
    : []
  return [`Task ${names.task}${location}: ${reason}`, ...details.flat()]
}

/** Fetches the output of the last health check if it failed. Only the task's node has it. */
async function describeCheck({ client }: SwarmApi, task: TaskJson): Promise<string[]> {
  const signal = AbortSignal.timeout(LOG_TIMEOUT_MS)
  try {
    const container = await client.get(`/containers/${task.ID}/json`, {}, signal)
    const { Health: health } = (container as ContainerDetailsJson).State
    const text = health?.FailingStreak ? (health.Log.at(-1)?.Output ?? '') : ''
    return text.trim() === '' ? [] : ['Output of the last health check:', ...quoteTail(text)]
  } catch (error) {
    const cause = signal.aborted ? 'its node did not answer in time' : requestFailure(error)
    const kind = task.Spec.ContainerSpec.Healthcheck?.Test?.[0] ?? 'NONE'
    return kind === 'NONE' ? [] : [`The output of its health check is not available: ${cause}`]
  }
}

async function describeLogs(api: SwarmApi, task: TaskJson): Promise<string[]> {
  const signal = AbortSignal.timeout(LOG_TIMEOUT_MS)
  const command = `skein logs ${task.Spec.ContainerSpec.TTY === true ? '--raw ' : ''}${task.ID}`
  try {
    const text = await readLogTail(api, task, signal)
    if (text.trim() === '') return ['The task logged nothing.']
    return [`Last log lines (see all: ${command}):`, ...quoteTail(text)]
  } catch (error) {
    if (signal.aborted) return [`Its logs did not arrive in time. Try: ${command}`]
    return [`Its logs are not available: ${requestFailure(error)}`]
  }
}

function quoteTail(text: string): string[] {
  const lines = text.trimEnd().split(/\r?\n/).slice(-LOG_LINES)
  return lines.map((line) => `  ${line.slice(0, LOG_LINE_LENGTH_MAX).replaceAll('\t', '    ')}`)
}

/** Returns the message of a failed request. @throws any other error */
function requestFailure(error: unknown): string {
  if ([ApiError, ConnectionError, CommandError].some((type) => error instanceof type))
    return (error as Error).message
  throw error
}

async function readLogTail(api: SwarmApi, task: TaskJson, signal: AbortSignal): Promise<string> {
  const query = { stdout: '1', stderr: '1', tail: String(LOG_LINES) }
  const chunks = api.client.download(`/tasks/${task.ID}/logs`, query, signal)
  const parts: Uint8Array[] = []
  // The output of a terminal is not framed.
  if (task.Spec.ContainerSpec.TTY === true) for await (const chunk of chunks) parts.push(chunk)
  else for await (const { bytes } of readFrames(chunks)) parts.push(bytes)
  return Buffer.concat(parts).toString()
}
