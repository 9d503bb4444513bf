/**
 * What a task directory records about the task's latest run. All executors keep these records in
 * the same files, so reading them involves no runtime.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isAlive } from '../host/process-identity.ts'
import type { Executor, TaskExit } from './executor.ts'
import { readBundle } from './oci/bundle.ts'
import { TaskFiles } from './shared/task-files.ts'
import { listDirectory } from '../base/json-file.ts'

export { readNameFile, replaceNameservers } from './shared/resolver-file.ts'
export { classifyExit, classifyUnwatchedExit } from './shared/exit-watch.ts'

export interface TaskRun {
  /** Whether the main process was created, even if it was never allowed to run. */
  readonly wasCreated: boolean
  /** The wall time at which the process was started. Undefined if it was not. */
  readonly startedMs: number | undefined
  /** Undefined unless the exit has been recorded. */
  readonly exit: TaskExit | undefined
}

/** Paths on the host. A path is undefined while its file does not exist. */
export type TaskPaths = Readonly<
  Record<'hosts' | 'hostname' | 'resolvConf' | 'log', string | undefined>
>

/** How a task's root is stored: as an overlay of the image's layers, or as a full copy. */
export type TaskStorage =
  | {
      readonly type: 'overlay'
      /** Undefined while the task has no files of its own. */
      readonly directories?: Readonly<Record<'merged' | 'upper' | 'work', string>>
    }
  | { readonly type: 'copy'; readonly root: string }

export async function readRun(directory: string): Promise<TaskRun> {
  const files = new TaskFiles(directory)
  const [identity, startedMs, exit] = await Promise.all([
    files.readProcess(),
    files.startedMs(),
    files.readExit(),
  ])
  return { wasCreated: identity !== undefined, startedMs, exit }
}

/** Whether the main process exists, even if it has not been allowed to run yet. */
export async function isRunAlive(directory: string): Promise<boolean> {
  const identity = await new TaskFiles(directory).readProcess()
  return identity !== undefined && isAlive(identity)
}

/** Records that the run is about to be stopped because the machine is shutting down. */
export function markInterrupted(directory: string): Promise<void> {
  return new TaskFiles(directory).markInterrupted()
}

/** Records that the run is about to be killed because the node has run out of memory. */
export function markEvicted(directory: string): Promise<void> {
  return new TaskFiles(directory).markEvicted()
}

/** Deletes the records of the last run, so that the directory can be used for another. */
export function clearRun(directory: string): Promise<void> {
  return new TaskFiles(directory).clearRun()
}

export function taskPaths(directory: string): TaskPaths {
  const files = new TaskFiles(directory)
  return {
    hosts: firstExisting(join(directory, 'hosts')),
    hostname: firstExisting(join(directory, 'hostname')),
    resolvConf: firstExisting(join(directory, 'resolv.conf')),
    log: firstExisting(files.log, files.rawLog('stdout')),
  }
}

/** Returns the path of the network namespace that was prepared for a running task, if any. */
export async function preparedNetworkNamespace(directory: string): Promise<string | undefined> {
  return (await readBundle(directory))?.networkNamespace
}

export async function taskStorage(
  directory: string,
  { hasNetwork: isContainer }: Pick<Executor, 'hasNetwork'>,
): Promise<TaskStorage> {
  const merged = join(directory, 'rootfs')
  const root = firstExisting(merged, join(directory, 'root'))
  const upper = firstExisting(join(directory, 'upper'))
  // A supervised process always has an upper directory. If it has an overlay, that is mounted in
  // its own namespace, and the root is empty here.
  if (root !== undefined && (isContainer ? upper === undefined : await hasEntries(root))) {
    return { type: 'copy', root }
  }
  if (upper === undefined) return { type: 'overlay' }
  return { type: 'overlay', directories: { upper, merged, work: join(directory, 'work') } }
}

async function hasEntries(directory: string): Promise<boolean> {
  return (await listDirectory(directory)).length > 0
}

function firstExisting(...paths: readonly string[]): string | undefined {
  return paths.find((path) => existsSync(path))
}
