/**
 * Stores the result of a volume's last scan, and a summary that is enough to recognise an unchanged
 * volume. Both are valid only until the next boot, because a power cut can keep a write and lose
 * its timestamp. For the same reason, they are not synced.
 */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { bootId } from '../../host/process-identity.ts'
import type { Digest } from '../../image/oci/digest.ts'
import { joinLines, linesOf } from './manifest.ts'
import type { Segment } from './segments.ts'
import { CHECKSUM_KEY_BYTES, type TreeProof } from './tree-checksum.ts'

const FILES_PER_TURN = 500

export interface ScannedSegment extends Segment {
  readonly checksum?: string
}

export interface FileScan {
  /** Undefined if the file could change without getting a new stamp. */
  readonly stamp?: string
  readonly segments: readonly ScannedSegment[]
}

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
  /** By device and inode. */
  readonly files: Map<string, FileScan>
}

export function emptyScan(): StoredScan {
  return { key: randomBytes(CHECKSUM_KEY_BYTES), files: new Map() }
}

/** Returns an empty scan if there is no valid one. */
export async function loadScan(path: string): Promise<StoredScan> {
  const lines = await readLines(path)
  if (lines.next().value !== bootId()) return emptyScan()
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

export async function loadSummary(path: string): Promise<StoredSummary | undefined> {
  // The cast is safe because only this module writes the file.
  const stored = (await readJsonFile(summaryPath(path))) as [string, StoredSummary] | undefined
  return stored?.[0] === bootId() ? stored[1] : undefined
}

export async function saveScan(path: string, { key, files }: StoredScan): Promise<void> {
  const head = `${bootId()}\n${key.toString('base64')}\n`
  await removeSummary(path)
  await replace(path, await joinLines(head, files, (file) => JSON.stringify(file)))
}

export function saveSummary(path: string, stored: StoredSummary): Promise<void> {
  return replace(summaryPath(path), [Buffer.from(JSON.stringify([bootId(), stored]))])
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
async function replace(path: string, pieces: readonly Buffer[]): Promise<void> {
  const sizeBytes = pieces.reduce((sum, { length }) => sum + length, 0)
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  if (sizeBytes > (await bytesAboveReserve(dirname(path)))) return rm(path, { force: true })
  // Copies to several nodes may save the same volume's scan at the same time.
  const temporary = `${path}.${randomBytes(4).toString('hex')}`
  await writeFile(temporary, pieces, { mode: 0o600 })
  await rename(temporary, path)
}
