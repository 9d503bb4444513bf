/** Writes an archive from the daemon to a file or to standard output. */
import { createWriteStream } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { syncPath } from '../../base/durable-file.ts'
import { hasErrno, ignoreErrno } from '../../base/errors.ts'
import { statOutput } from '../../host/files/output-path.ts'
import { CommandError, type Console } from '../parser/command.ts'
import { openErrorText } from './input.ts'

/** The `-o` flag of the commands that save an archive. */
export const OUTPUT_FLAG = {
  name: 'output',
  short: 'o',
  kind: 'string',
  help: 'Write to a file, instead of STDOUT',
} as const

/** Only the owner may read a saved archive. */
const FILE_MODE = 0o600

/**
 * Writes to a file, or to standard output unless that is a terminal.
 * @throws CommandError
 */
export async function saveArchive(
  console: Console,
  output: string | undefined,
  archive: AsyncIterable<Uint8Array>,
): Promise<void> {
  if (output !== undefined) return writeAtomically(output, archive)
  if (console.isTerminal) {
    const text = 'cowardly refusing to save to a terminal. Use the -o flag or redirect'
    throw new CommandError(text)
  }
  return pipeline(archive, process.stdout, { end: false })
}

/**
 * Writes a regular file under a temporary name and renames it once it is complete and synced.
 * Devices and pipes are written directly.
 */
export async function writeAtomically(
  path: string,
  archive: AsyncIterable<Uint8Array>,
): Promise<void> {
  const isSpecialFile = (await statOutput(path))?.isFile() === false
  const target = isSpecialFile ? path : `${path}.part`
  try {
    // A leftover file would keep its own mode, and a link would lead elsewhere.
    if (!isSpecialFile) await rm(target, { force: true })
    const options = isSpecialFile ? {} : { flags: 'wx', mode: FILE_MODE, flush: true }
    await pipeline(archive, createWriteStream(target, options))
    if (!isSpecialFile) await moveIntoPlace(target, path)
  } catch (error) {
    if (!isSpecialFile) await rm(target, { force: true })
    if (hasErrno(error, 'ENOSPC', 'EDQUOT')) {
      const reason = hasErrno(error, 'EDQUOT') ? 'disk quota exceeded' : 'no space left on device'
      throw new CommandError(
        `cannot write ${path}: ${reason}; free some space, or choose a path on another disk`,
      )
    }
    const { syscall } = error as NodeJS.ErrnoException
    throw syscall === undefined ? error : new CommandError(openErrorText(path, error as Error))
  }
}

async function moveIntoPlace(from: string, to: string): Promise<void> {
  await rename(from, to)
  // Write-only directories and those of some network file systems cannot be synced.
  await syncPath(dirname(to)).catch(ignoreErrno('EACCES', 'EINVAL', 'ENOTSUP'))
}
