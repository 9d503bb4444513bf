/**
 * Stores the result of a volume's last scan. It is valid only until the next boot, because a power
 * cut can keep a write and lose its timestamp. For the same reason, it is not synced.
 */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { bootId } from '../../host/process-identity.ts'
import { linesOf } from './manifest.ts'
import type { Segment } from './segments.ts'

const KEY_BYTES = 32
const FILES_PER_TURN = 500

export interface ScannedSegment extends Segment {
  readonly checksum?: string
}

export interface FileScan {
  /** Undefined if the file could change without getting a new stamp. */
  readonly stamp?: string
  readonly segments: readonly ScannedSegment[]
}

interface StoredScan {
  /** The key of the checksums. */
  readonly key: Buffer
  /** By device and inode. */
  readonly files: Map<string, FileScan>
}

/** Returns an empty scan if there is no valid one. */
export async function loadScan(path: string): Promise<StoredScan> {
  const lines = await readLines(path)
  if (lines.next().value !== bootId()) return { key: randomBytes(KEY_BYTES), files: new Map() }
  return await parseScan(lines)
}

/** Returns the stamp of each scanned file by its inode number, even after a reboot. */
export async function loadScannedStamps(
  path: string,
): Promise<ReadonlyMap<string, string | undefined>> {
  const lines = await readLines(path)
  lines.next()
  try {
    const { files } = await parseScan(lines)
    // A device may get another number at each boot.
    return new Map([...files].map(([key, { stamp }]) => [key.replace(/^\d+:/, ''), stamp]))
  } catch (error) {
    // A power cut has damaged the file.
    if (error instanceof SyntaxError) return new Map()
    throw error
  }
}

async function readLines(path: string): Promise<ReturnType<typeof linesOf>> {
  const bytes = await readFile(path).catch((error: unknown) => {
    if (hasErrno(error, 'ENOENT')) return Buffer.alloc(0)
    throw error
  })
  return linesOf(bytes)
}

async function parseScan(lines: ReturnType<typeof linesOf>): Promise<StoredScan> {
  const key = Buffer.from(lines.next().value ?? '', 'base64')
  const files = new Map<string, FileScan>()
  const slices = new StepSlices(FILES_PER_TURN)
  for (const line of lines) {
    // The cast is safe because only this module writes the file.
    files.set(...(JSON.parse(line) as [string, FileScan]))
    await slices.maybeYield()
  }
  return { key, files }
}

/** On a full disk, removes the stored scan instead. That only makes the next scan slower. */
export async function saveScan(path: string, { key, files }: StoredScan): Promise<void> {
  const lines = [Buffer.from(`${bootId()}\n${key.toString('base64')}\n`)]
  const slices = new StepSlices(FILES_PER_TURN)
  for (const file of files) {
    lines.push(Buffer.from(`${JSON.stringify(file)}\n`))
    await slices.maybeYield()
  }
  const bytes = Buffer.concat(lines)
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  if (bytes.length > (await bytesAboveReserve(dirname(path)))) return rm(path, { force: true })
  // Copies to several nodes may save the same volume's scan at the same time.
  const temporary = `${path}.${randomBytes(4).toString('hex')}`
  await writeFile(temporary, bytes, { mode: 0o600 })
  await rename(temporary, path)
}
