/**
 * Implements `skein daemon --stop-tasks`, which stops all tasks and standalone containers because
 * the machine is shutting down. It reads only their directories, so it needs neither a daemon nor
 * the swarm's keys. Each run is marked as interrupted, and the next daemon treats it as it would
 * after a power cut, whatever its exit code.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { stopOptions } from '../agent/task-watch.ts'
import { deadline, rejectOnAbort } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { ContainerDirectories } from '../containers/standalone/container-record.ts'
import { copyLayers } from '../image/storage/layer-copy.ts'
import { stoppingExecutor } from '../runtime/choose-executor.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import { withBuiltin } from '../runtime/open-runtimes.ts'
import { TaskDirectories, type TaskRecord } from '../runtime/task-directory.ts'
import { isRunAlive, markInterrupted, readRun } from '../runtime/task-runs.ts'
import type { BaseComponents } from '../base/components.ts'

/** How long a task may take beyond its grace period, for example while a file server is down. */
const KILL_TIMEOUT_MS = 30_000

interface Run {
  readonly directory: string
  readonly record: TaskRecord
}

/** Stops all tasks concurrently. @throws RUNTIME_FAILED after the others have stopped */
export async function stopTasks(components: BaseComponents, dataDirectory: string): Promise<void> {
  const { log } = components
  const runs = await listRuns(dataDirectory)
  const options = { dataDirectory, swarm: { nodeId: () => '', addressPools: () => [] } }
  const builtin = await stoppingExecutor({ ...components, copyLayers }, options)
  await using runtimes = withBuiltin({ ...components, copyLayers }, options, () => builtin)
  const failed: string[] = []
  await Promise.all(
    runs.map((run) =>
      stopRun({ ...components, runtimes }, run).catch((error: unknown) => {
        failed.push(run.record.task.id)
        log.error({ err: error, task: run.record.task.id }, 'could not stop a task')
      }),
    ),
  )
  if (failed.length > 0) {
    throw new SwarmError('RUNTIME_FAILED', `tasks ${failed.join(', ')}: could not be stopped`)
  }
}

async function listRuns(dataDirectory: string): Promise<Run[]> {
  const tasks = new TaskDirectories(dataDirectory)
  const containers = new ContainerDirectories(dataDirectory)
  // Listing the tasks would create their directory, even after a purge.
  const records = existsSync(join(dataDirectory, 'tasks')) ? (await tasks.list()).records : []
  const { found } = await containers.list()
  return [
    ...records.map((record) => ({ directory: tasks.path(record.task.id), record })),
    ...found.flatMap(({ definition, state }) =>
      state?.run === undefined
        ? []
        : [{ directory: containers.path(definition.id), record: state.run }],
    ),
  ]
}

async function stopRun(
  { clock, log, runtimes }: BaseComponents & { readonly runtimes: Runtimes },
  { directory, record }: Run,
): Promise<void> {
  if (!(await isRunAlive(directory))) return
  const task = record.task.id
  const { startedMs } = await readRun(directory)
  const options = startedMs === undefined ? { signalName: 'KILL', graceMs: 0 } : stopOptions(record)
  using limit = deadline(clock, options.graceMs + KILL_TIMEOUT_MS, `task ${task}`)
  const executor = await rejectOnAbort(limit.signal, runtimes.of(directory))
  // Opening a runtime takes a while, in which a job may have finished its work.
  if (!(await isRunAlive(directory))) return
  await markInterrupted(directory).catch((error: unknown) => {
    log.warn({ err: error, task }, 'could not record that a task was interrupted')
  })
  await rejectOnAbort(limit.signal, executor.stop(directory, options))
  const { exit } = await readRun(directory)
  log.info({ task, signal: options.signalName, exitCode: exit?.exitCode }, 'stopped a task')
}
