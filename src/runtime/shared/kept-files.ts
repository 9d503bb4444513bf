/**
 * What stays of a task directory. Of a task: its log and its end. A container of this node alone
 * (its directory has {@link CONTAINER_FILE}) starts again with the files that it wrote, and its log
 * goes on.
 */
import { existsSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { keepRoot } from '../oci/overlay.ts'

/** What a container of this node alone is; see `containers/standalone/`. */
export const CONTAINER_FILE = 'container.json'

/** A user can rename or update a container at any time, so its next record may be half written. */
const RECORDS = [CONTAINER_FILE, `.${CONTAINER_FILE}.new`, 'state.json', 'task.json']
const OF_CONTAINER = ['upper', 'root', 'log', 'logs', 'stdout.log', 'stderr.log']

/** Those of the agent and of the monitor. */
const OF_ENDED = [
  'process.json',
  'started',
  'exits',
  'log',
  'logs',
  'stdout.log',
  'stderr.log',
  'monitor.log',
  'runtime.log',
]

/** Whether the directory is that of a container of this node alone. */
export function isLocal(directory: string): boolean {
  return existsSync(join(directory, CONTAINER_FILE))
}

/** Deletes what an ended task leaves that nobody needs. Nothing in it may be mounted any more. */
export async function forgetEnded(directory: string): Promise<void> {
  const isKept = isLocal(directory)
  if (isKept) await keepRoot(directory)
  await removeAllBut(directory, [...RECORDS, ...OF_ENDED, ...(isKept ? OF_CONTAINER : [])])
}

/** Deletes what an earlier attempt left, after {@link forgetEnded}. */
export async function forgetAttempt(directory: string): Promise<void> {
  await removeAllBut(directory, [...RECORDS, ...(isLocal(directory) ? OF_CONTAINER : [])])
}

async function removeAllBut(directory: string, kept: readonly string[]): Promise<void> {
  const doomed = (await readdir(directory)).filter((name) => !kept.includes(name))
  await Promise.all(
    doomed.map((name) => rm(join(directory, name), { recursive: true, force: true })),
  )
}
