/**
 * The latest results of a container's health check, for `inspect`. They stay on the node. While the
 * container runs they are kept with its in-memory files, so a check causes no disk write and the
 * results survive a daemon restart. They are saved to the task directory when monitoring ends.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { memoryDirectoryOf } from '../shared/memory-files.ts'
import { HEALTH_LOG_FILE } from '../shared/task-cleanup.ts'

/** @limit logs Health check results that are kept for a container, as in Docker. */
const RESULTS_MAX = 5

const resultSchema = z.object({
  startedAt: z.string(),
  endedAt: z.string(),
  /** Absent if the check was killed or could not be run. */
  exitCode: z.number().optional(),
  output: z.string(),
})

const logSchema = z.object({ failingStreak: z.number(), results: z.array(resultSchema) })

export type HealthLog = z.output<typeof logSchema>

/** Returns undefined if the container has no health check or has never run. */
export async function readHealthLog(directory: string): Promise<HealthLog | undefined> {
  return (await readLog(await currentPath(directory))) ?? (await readLog(savedPath(directory)))
}

/**
 * Returns the log with which monitoring starts. A new run keeps the results of the previous one, as
 * in Docker, but counts its own failures.
 */
export async function resumeHealthLog(directory: string): Promise<HealthLog> {
  const current = await readLog(await currentPath(directory))
  if (current !== undefined) return current
  return { failingStreak: 0, results: (await readLog(savedPath(directory)))?.results ?? [] }
}

/** Adds a result and drops the oldest. */
export function withResult(
  { results }: HealthLog,
  result: HealthLog['results'][number],
  failingStreak: number,
): HealthLog {
  return { failingStreak, results: [...results, result].slice(-RESULTS_MAX) }
}

/** Replaces the log of a running container. */
export async function writeHealthLog(directory: string, log: HealthLog): Promise<void> {
  await writeJsonFile(await currentPath(directory), log)
}

/** Saves the log so that it outlives the container's process. */
export async function saveHealthLog(directory: string, log: HealthLog): Promise<void> {
  await writeJsonFile(savedPath(directory), log)
}

/** The file is deleted when the run ends, even on a host without an in-memory file system. */
async function currentPath(directory: string): Promise<string> {
  return join((await memoryDirectoryOf(directory)) ?? directory, `current-${HEALTH_LOG_FILE}`)
}

function savedPath(directory: string): string {
  return join(directory, HEALTH_LOG_FILE)
}

async function readLog(path: string): Promise<HealthLog | undefined> {
  return logSchema.safeParse(await readJsonFile(path)).data
}
