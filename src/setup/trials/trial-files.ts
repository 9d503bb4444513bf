/**
 * The files of a trial. They are in a hidden directory next to the executable, and not in the data
 * directory, so that every change of state is one rename within a file system:
 *
 *   begin      next     → the executable
 *   confirm    previous → retired
 *   roll back  previous → the executable   (by the launcher)
 *
 * The last two compete for the same file, so only one can succeed. A trial is running exactly while
 * `previous` exists and the executable is the same file as `candidate`. Installing another
 * executable by any means therefore ends it.
 *
 * The launcher and the daemons of two releases share these files, so their meaning must not change.
 */
import { stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { ignoreErrno } from '../../base/errors.ts'

const NAMES = [
  // The attempt's ID and both versions, as JSON.
  'attempt',
  // Hard links to the old executable, before and after the confirmation.
  'previous',
  'retired',
  // Hard links to the new executable.
  'candidate',
  'next',
  // Replaces `retired`, so that the old executable can be deleted.
  'confirmed',
  // The seconds that the new daemon has to confirm the release.
  'timeout',
  // The latest problem that the new daemon reported.
  'problem',
  // Why the launcher ended the trial. It also keeps `started` and `exit` for itself.
  'reason',
] as const

export type TrialFiles = Readonly<
  Record<(typeof NAMES)[number] | 'directory' | 'executable', string>
>

export function trialFiles(executable: string): TrialFiles {
  const directory = join(dirname(executable), `.${basename(executable)}.upgrade`)
  const paths = Object.fromEntries(NAMES.map((name) => [name, join(directory, name)]))
  return { ...paths, directory, executable } as TrialFiles
}

export async function isTrialRunning(files: TrialFiles): Promise<boolean> {
  return (await exists(files.previous)) && (await isSameFile(files.executable, files.candidate))
}

export async function exists(path: string): Promise<boolean> {
  return (await identify(path)) !== undefined
}

/** Whether both paths exist and lead to the same inode. */
export async function isSameFile(first: string, second: string): Promise<boolean> {
  const identity = await identify(first)
  return identity !== undefined && identity === (await identify(second))
}

async function identify(path: string): Promise<string | undefined> {
  const stats = await stat(path, { bigint: true }).catch(ignoreErrno('ENOENT', 'ENOTDIR'))
  return stats && `${stats.dev}:${stats.ino}`
}
