/**
 * Stores the result of a volume's last scan, and a summary that is enough to recognise an unchanged
 * volume. Both are valid only until the next boot, because a power cut can keep a write and lose
 * its timestamp. For the same reason, they are not synced.
 */
import { randomBytes } from 'node:crypto'
import { mkdir, open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { ignoreErrno } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { bootId } from '../../host/process-identity.ts'
import type { Digest } from '../../image/oci/digest.ts'
import { linesOf } from './lines.ts'
import { ScannedFiles, type FileScan } from './scanned-files.ts'
import { CHECKSUM_KEY_BYTES, type TreeProof } from './tree-checksum.ts'

const PIECE_LENGTH = 64 << 10

/** What a copy needs to know about a volume that it does not have to send or receive. */
export interface VolumeSummary {
  /** The digest of its manifest. */
  readonly manifest: Digest
  /** The labels in that manifest, as JSON. */
  readonly labels: string
  readonly fingerprint: string
  readonly sizeBytes: number
  readonly skippedFiles: number
}

export interface StoredSummary {
  readonly proof: TreeProof
  readonly summary: VolumeSummary
}

export interface StoredScan {
  /** The key of the checksums. */
  readonly key: Buffer
  readonly files: ScannedFiles
}

export function emptyScan(): StoredScan {
  return { key: randomBytes(CHECKSUM_KEY_BYTES), files: new ScannedFiles() }
}

/** Returns an empty scan if there is no valid one. */
export async function loadScan(path: string): Promise<StoredScan> {
  const files = new ScannedFiles()
  const key = await readScan(path, bootId(), (inode, scan) => files.set(inode, scan))
  return key === undefined ? emptyScan() : { key, files }
}

/** Returns the stamp of each scanned file, or '', by its inode number, even after a reboot. */
export async function loadScannedStamps(path: string): Promise<PackedMap<string>> {
  const stamps = new PackedMap<string>()
  try {
    // A device may get another number at each boot.
    await readScan(path, undefined, (key, { stamp = '' }) =>
      stamps.set(key.replace(/^\d+:/, ''), stamp),
    )
    return stamps
  } catch (error) {
    // A power cut has damaged the file.
    if (error instanceof SyntaxError) return new PackedMap()
    throw error
  }
}

/** Returns the scan's key, or undefined if there is no scan or it is from another boot. */
async function readScan(
  path: string,
  requiredBootId: string | undefined,
  onFile: (inode: string, scan: FileScan) => void,
): Promise<Buffer | undefined> {
  await using file = await open(path).catch(ignoreErrno('ENOENT'))
  if (file === undefined) return undefined
  const head: string[] = []
  for await (const lines of linesOf(file.createReadStream())) {
    const start = Math.max(0, 2 - head.length)
    head.push(...lines.slice(0, start))
    if (requiredBootId !== undefined && head[0] !== requiredBootId) return undefined
    // The cast is safe because only this module writes the file.
    for (const line of lines.slice(start)) onFile(...(JSON.parse(line) as [string, FileScan]))
  }
  return head[1] === undefined ? undefined : Buffer.from(head[1], 'base64')
}

export async function loadSummary(path: string): Promise<StoredSummary | undefined> {
  // The cast is safe because only this module writes the file.
  const stored = (await readJsonFile(summaryPath(path))) as [string, StoredSummary] | undefined
  return stored?.[0] === bootId() ? stored[1] : undefined
}

export async function saveScan(path: string, scan: StoredScan): Promise<void> {
  await removeSummary(path)
  await replace(path, encodeScan(scan), scan.files.jsonBytesMax)
}

/** @yields the boot ID, the key and a line for each file, in pieces */
function* encodeScan({ key, files }: StoredScan): Generator<string> {
  let text = `${bootId()}\n${key.toString('base64')}\n`
  for (const file of files) {
    text += `${JSON.stringify(file)}\n`
    if (text.length < PIECE_LENGTH) continue
    yield text
    text = ''
  }
  yield text
}

export function saveSummary(path: string, stored: StoredSummary): Promise<void> {
  const text = JSON.stringify([bootId(), stored])
  return replace(summaryPath(path), [text], text.length)
}

function removeSummary(path: string): Promise<void> {
  return rm(summaryPath(path), { force: true })
}

/** Makes the next scan read all files. */
export async function removeScan(path: string): Promise<void> {
  await removeSummary(path)
  await rm(path, { force: true })
}

function summaryPath(path: string): string {
  return `${path}-summary`
}

/** On a full disk, removes the file instead. That only makes the next scan slower. */
async function replace(path: string, pieces: Iterable<string>, sizeBytes: number): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  if (sizeBytes > (await bytesAboveReserve(dirname(path)))) return rm(path, { force: true })
  // Copies to several nodes may save the same volume's scan at the same time.
  const temporary = `${path}.${randomBytes(4).toString('hex')}`
  await writeFile(temporary, pieces, { mode: 0o600 })
  await rename(temporary, path)
}
