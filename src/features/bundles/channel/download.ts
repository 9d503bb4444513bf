/**
 * Copies the parts of a bundle to this node. A partial file is the only state, so a download
 * continues after a restart. The caller verifies the result.
 */
import { appendFile, mkdir, open, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno } from '../../../base/errors.ts'
import { totalBytes } from '../../../base/numbers.ts'
import { sizeText } from '../../../formats/size-text.ts'
import type { DiskSpace } from '../../../host/reclaimer.ts'
import type { PartFile } from './channel-index.ts'
import { Setback } from './setback.ts'
import type { Source } from './source.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

/** After this many broken connections, the rest of a download is left to the next check. */
const ATTEMPTS_MAX = 20

export interface Download {
  readonly source: Source
  readonly directory: string
  readonly diskSpace: DiskSpace
  readonly signal: AbortSignal
  readonly onProgress: (doneBytes: number) => void
}

/** Resolves to whether any of the bytes come from an earlier attempt. @throws Setback */
export async function downloadParts(
  parts: readonly PartFile[],
  download: Download,
): Promise<boolean> {
  const { directory, onProgress } = download
  const sizes = await Promise.all(parts.map(({ name }) => sizeOf(join(directory, name))))
  const heldBytes = sizes.reduce((sum, size) => sum + size, 0)
  const missingBytes = totalBytes(parts) - heldBytes
  const freeBytes = Math.max(0, await download.diskSpace.reclaim(missingBytes, download))
  if (missingBytes > freeBytes) {
    const supply = `the leader has ${sizeText(freeBytes)} free`
    throw new Setback('postponed', `the download needs ${sizeText(missingBytes)}, but ${supply}`)
  }
  await mkdir(directory, { recursive: true, mode: 0o700 })
  let [earlierBytes, isResumed] = [0, heldBytes > 0]
  for (const part of parts) {
    const offset = earlierBytes
    const report = (doneBytes: number): void => onProgress(offset + doneBytes)
    const attempts = await downloadPart(part, { ...download, onProgress: report })
    isResumed ||= attempts > 1
    earlierBytes += part.sizeBytes
  }
  return isResumed
}

/** Continues for as long as each attempt gets further. Resolves to the number of attempts. */
async function downloadPart(part: PartFile, download: Download): Promise<number> {
  const path = join(download.directory, part.name)
  for (let attempt = 1; ; attempt++) {
    const before = await sizeOf(path)
    try {
      if (before < part.sizeBytes) await receive(part, before, download)
      return attempt
    } catch (error) {
      const isCut = error instanceof Setback && error.kind === 'unreachable'
      if (!isCut || attempt === ATTEMPTS_MAX || (await sizeOf(path)) <= before) throw error
    }
  }
}

async function receive(
  { name, sizeBytes }: PartFile,
  from: number,
  { source, directory, signal, onProgress }: Download,
): Promise<void> {
  await using file = await open(join(directory, name), 'a', 0o600)
  let end = from
  for await (const { offset, data } of source.read(name, from, signal)) {
    if (offset + data.length > sizeBytes)
      throw new Setback('refused', `${name} is longer than the index says`)
    if (offset < end) await file.truncate(offset)
    await appendFile(file, data)
    end = offset + data.length
    onProgress(end)
  }
  if (end === sizeBytes) return
  throw new Setback('unreachable', `${name} ends after ${end} of ${sizeBytes} bytes`)
}

async function sizeOf(path: string): Promise<number> {
  return (await stat(path).catch(ignoreErrno('ENOENT')))?.size ?? 0
}

/** Deletes the entries of a directory that are not wanted. */
export async function deleteExcept(
  directory: string,
  isWanted: (name: string) => boolean,
): Promise<void> {
  for (const name of (await readdir(directory).catch(ignoreErrno('ENOENT'))) ?? []) {
    if (!isWanted(name)) await removeTree(join(directory, name))
  }
}
