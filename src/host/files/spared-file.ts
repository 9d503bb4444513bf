/**
 * A durable file that can be replaced on a full disk, as long as it barely grows. A slightly
 * larger spare lies next to it. The spare is overwritten in place and the two are swapped,
 * so no space is ever freed that another program could take.
 */
import { link, open, rename, rm, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { asStorageError, ignoreErrno, isDiskFullError } from '../../base/errors.ts'
import { preallocate } from './preallocate.ts'

const HEADROOM_BYTES = 4096

/** Like `writeFileDurably`. The caller must serialise writes. @throws STORAGE_FULL, INTERNAL */
export async function writeSparedFile(path: string, content: Uint8Array): Promise<void> {
  try {
    await writeFileDurably(path, content)
  } catch (error) {
    if (!isDiskFullError(error)) throw error
    const wasSwapped = await maybeSwap(path, content).catch((cause: unknown) => {
      throw asStorageError(`file ${path}`, cause)
    })
    if (!wasSwapped) throw error
  }
  await prepareSpare(path)
}

/** Creates or enlarges the spare of a file, if that exists and the disk has space. */
export async function prepareSpare(path: string): Promise<void> {
  const stats = await stat(path).catch(ignoreErrno('ENOENT'))
  if (stats === undefined) return
  await using spare = await open(sparePath(path), 'a', 0o600).catch(ignoreErrno('ENOSPC', 'EDQUOT'))
  if (spare !== undefined) await preallocate(spare, stats.size + HEADROOM_BYTES)
}

async function maybeSwap(path: string, content: Uint8Array): Promise<boolean> {
  const spare = sparePath(path)
  await using file = await open(spare, 'r+').catch(ignoreErrno('ENOENT'))
  if (file === undefined) return false
  await file.writeFile(content)
  await file.truncate(content.length)
  await file.sync()
  const next = `${spare}.next`
  await rm(next, { force: true })
  await link(path, next)
  await rename(spare, path)
  await syncPath(dirname(path))
  await rename(next, spare)
  return true
}

function sparePath(path: string): string {
  return join(dirname(path), `.${basename(path)}.spare`)
}
