/**
 * Decides which files in a task directory are kept. A task keeps its log and exit status. A
 * standalone container, whose directory contains {@link CONTAINER_FILE}, also keeps the files that
 * it wrote, and its log continues across restarts.
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { saveRoot } from '../oci/overlay.ts'
import { discardTree, type CleanUpComponents } from '../../host/clean-ups.ts'

/** The record of a standalone container; see `containers/standalone/`. */
export const CONTAINER_FILE = 'container.json'

/** The latest results of the health check; see `health/health-log.ts`. */
export const HEALTH_LOG_FILE = 'health.json'

/** Names the runtime of a task that does not use the built-in one; see `classes/runtimes.ts`. */
export const RUNTIME_FILE = 'runtime.json'

/** Holds the task's socket. A task hook creates it before the task is prepared. */
export const WORKLOAD_API_DIRECTORY = 'workload-api'

/**
 * The record files, which are always kept. The list includes the temporary files, because renaming
 * or updating a container, or holding or releasing a task, may write a new record at any time.
 */
const RECORD_FILES = [
  CONTAINER_FILE,
  `.${CONTAINER_FILE}.new`,
  'state.json',
  'task.json',
  '.task.json.new',
  RUNTIME_FILE,
  WORKLOAD_API_DIRECTORY,
]
const STANDALONE_FILES = [
  'upper',
  'root',
  'log',
  'logs',
  'stdout.log',
  'stderr.log',
  HEALTH_LOG_FILE,
]

/** The agent's and the monitor's files, which are kept after a task has exited. */
const EXITED_TASK_FILES = [
  'process.json',
  'started',
  'exits',
  'log',
  'logs',
  'stdout.log',
  'stderr.log',
  'monitor.log',
  'runtime.log',
  HEALTH_LOG_FILE,
  // `inspect` reports the paths of these files.
  'hosts',
  'hostname',
  'resolv.conf',
]

/** Whether the directory belongs to a standalone container. */
export function isStandaloneDirectory(directory: string): boolean {
  return existsSync(join(directory, CONTAINER_FILE))
}

/** Deletes the files that an exited task no longer needs. Everything must already be unmounted. */
export async function cleanUpAfterExit(
  directory: string,
  components: CleanUpComponents = {},
): Promise<void> {
  const isStandalone = isStandaloneDirectory(directory)
  if (isStandalone) await saveRoot(directory)
  await removeAllExcept(components, directory, [
    ...RECORD_FILES,
    ...EXITED_TASK_FILES,
    ...(isStandalone ? STANDALONE_FILES : []),
  ])
}

/** Deletes the files of an earlier attempt. Call it after {@link cleanUpAfterExit}. */
export async function cleanUpAttempt(directory: string): Promise<void> {
  await removeAllExcept({}, directory, [
    ...RECORD_FILES,
    ...(isStandaloneDirectory(directory) ? STANDALONE_FILES : []),
  ])
}

async function removeAllExcept(
  components: CleanUpComponents,
  directory: string,
  exceptions: readonly string[],
): Promise<void> {
  const unneeded = (await readdir(directory)).filter((name) => !exceptions.includes(name))
  await Promise.all(unneeded.map((name) => discardTree(components, join(directory, name))))
}
