/**
 * Stores the result of a volume's last scan, and a summary that is enough to recognise an unchanged
 * volume. Both are valid only until the next boot, because a power cut can keep a write and lose
 * its timestamp. For the same reason, they are not synced.
 *
 * A scan has a line for each pack, and for each file outside one. Changes are appended, and a later
 * line replaces an earlier one.
 */
import { randomBytes } from 'node:crypto'
import { appendFileSync, statSync, type Stats } from 'node:fs'
import { mkdir, open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../../base/assert.ts'
import { ignoreErrno, isDiskFullError } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { bootId } from '../../host/process-identity.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { StoredText } from './entry-list.ts'
import { linesOf } from './lines.ts'
import { applyDifference, baseIdOf, mapTexts, storedBytes, storedForms, unpack } from './packs.ts'
import type { Pack, PackTexts } from './packs.ts'
import { ScannedFiles, type FileScan, type ScannedSegment } from './scanned-files.ts'
import { byIndex } from './segments.ts'
import { CHECKSUM_KEY_BYTES } from './tree-checksum.ts'
import type { Section } from './tree-sections.ts'

const PIECE_LENGTH = 64 << 10
/** The file is rewritten if more files have changed, or their lines are longer. */
const APPENDED = { filesMax: 10_000, lengthMax: 4 << 20 }
/** Follows the boot ID, so that release 0.4.0 ignores a scan that it would misread. */
const FORMAT = ' 3'
const PACK_PREFIX = 'pack:'
const BASE64_GROWTH = 4 / 3
/** Allows for the other fields of a pack, including a few ordinary paths. */
const PACK_JSON_BYTES = 2_048

/** A number stands for the segment with that index in the file's previous line. */
type Line = readonly [
  inode: string,
  scan: Omit<FileScan, 'segments'> & { readonly segments: readonly (ScannedSegment | number)[] },
]

/** A pack, with base64 in place of its buffers. */
type PackLine = readonly [name: string, pack: PackTexts]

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
  /** The key of the sections' checksums, in base64. */
  readonly key: string
  /** The latest ctime that the last scan could trust. */
  readonly cutoffNs: string
  readonly sections: readonly Section[]
  readonly summary: VolumeSummary | undefined
}

export interface StoredScan {
  /** The key of the checksums. */
  readonly key: Buffer
  readonly files: ScannedFiles
  readonly packs: ReadonlyMap<string, Pack>
  /** Unset if the whole scan has to be written. */
  saved?: SavedScan | undefined
}

interface SavedScan {
  /** The file's inode and ctime, and the end of its last complete line. */
  readonly stamp: string
  readonly sizeBytes: number
  /** The stored scan of each inode that has changed since the file was written. */
  readonly outdated: Map<string, FileScan | undefined>
  readonly packIds: ReadonlySet<string>
}

export function emptyScan(): StoredScan {
  return { key: randomBytes(CHECKSUM_KEY_BYTES), files: new ScannedFiles(), packs: new Map() }
}

/** Loads only the packs of these sections. Returns an empty scan if there is no valid one. */
export async function loadScan(path: string, sections: readonly Section[]): Promise<StoredScan> {
  const files = new ScannedFiles()
  const packs = new Map<string, Pack>()
  const wanted = new Set(sections.flatMap(({ packId = '' }) => [packId, baseIdOf(packId)]))
  const found = await readScan(path, bootId() + FORMAT, (line) => {
    if (isPackLine(line)) {
      const [, { id }] = line
      const base = packs.get(baseIdOf(id))
      if (!wanted.has(id)) return
      if (id === baseIdOf(id)) packs.set(id, decodePack(line))
      else if (base !== undefined) packs.set(id, applyDifference(decodePack(line), base))
      return
    }
    const [inode, scan] = line
    const earlier = scan.segments.some((segment) => typeof segment === 'number')
      ? byIndex(files.get(inode)?.segments)
      : undefined
    const segments = scan.segments.map((segment) =>
      typeof segment === 'number' ? defined(earlier?.get(segment), 'a segment') : segment,
    )
    files.set(inode, { ...scan, segments })
  })
  if (found === undefined) return emptyScan()
  const { key, ...position } = found
  const saved = { ...position, outdated: new Map(), packIds: new Set(packs.keys()) }
  return { key, files, packs, saved }
}

/** Call when a file's scan, which was `old`, changes. */
export function noteChange(scan: StoredScan, inode: string, old: FileScan | undefined): void {
  const { outdated } = scan.saved ?? {}
  if (outdated?.has(inode) === false) outdated.set(inode, old)
  if (outdated !== undefined && outdated.size > APPENDED.filesMax) scan.saved = undefined
}

/** Returns the stamp of each scanned file, or '', by its inode number, even after a reboot. */
export async function loadScannedStamps(path: string): Promise<PackedMap<string>> {
  const stamps = new PackedMap<string>()
  try {
    // A device may get another number at each boot.
    await readScan(path, undefined, (line) => {
      // Most files of a difference are in its base too.
      if (isPackLine(line) && line[1].id !== baseIdOf(line[1].id)) return
      for (const [key, { stamp = '' }] of isPackLine(line) ? unpack(decodePack(line)) : [line])
        stamps.set(key.replace(/^\d+:/, ''), stamp)
    })
    return stamps
  } catch (error) {
    // A power cut has damaged the file.
    if (error instanceof SyntaxError) return new PackedMap()
    throw error
  }
}

/** Returns undefined if there is no scan or it is from another boot. */
async function readScan(
  path: string,
  requiredHead: string | undefined,
  onLine: (line: Line | PackLine) => void,
): Promise<{ key: Buffer; stamp: string; sizeBytes: number } | undefined> {
  await using file = await open(path).catch(ignoreErrno('ENOENT'))
  if (file === undefined) return undefined
  const stamp = stampOf(await file.stat())
  const head: string[] = []
  let sizeBytes = 0
  for await (const lines of linesOf(file.createReadStream())) {
    const start = Math.max(0, 2 - head.length)
    head.push(...lines.slice(0, start))
    if (requiredHead !== undefined && head[0] !== requiredHead) return undefined
    // The cast is safe because only this module writes the file.
    for (const line of lines.slice(start)) onLine(JSON.parse(line) as Line | PackLine)
    for (const line of lines) sizeBytes += Buffer.byteLength(line) + 1
  }
  if (head[1] === undefined) return undefined
  return { key: Buffer.from(head[1], 'base64'), stamp, sizeBytes }
}

export async function loadSummary(path: string): Promise<StoredSummary | undefined> {
  // The cast is safe because only this module writes the file.
  const stored = (await readJsonFile(summaryPath(path))) as [string, StoredSummary] | undefined
  return stored?.[0] === bootId() + FORMAT ? stored[1] : undefined
}

export async function saveScan(path: string, scan: StoredScan): Promise<void> {
  await removeSummary(path)
  if (maybeAppend(path, scan)) return
  scan.saved = undefined
  await replace(path, encodeScan(scan), jsonBytesMax(scan))
}

/** This is synchronous, so that no other copy of the volume can save between check and write. */
function maybeAppend(path: string, scan: StoredScan): boolean {
  const { saved, files, packs } = scan
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined || stampOf(stats) !== saved?.stamp) return false
  if (stats.size !== saved.sizeBytes) return false
  let text = ''
  for (const [inode, old] of saved.outdated) {
    const file = files.get(inode)
    if (file !== undefined) text += `${JSON.stringify(lineOf(inode, file, old))}\n`
    if (text.length > APPENDED.lengthMax) return false
  }
  for (const pack of storedForms(packs.values())) {
    if (!saved.packIds.has(pack.id)) text += encodePack(pack)
    if (text.length > APPENDED.lengthMax) return false
  }
  const sizeBytes = stats.size + Buffer.byteLength(text)
  if (sizeBytes > 2 * jsonBytesMax(scan) + PIECE_LENGTH) return false
  try {
    appendFileSync(path, text)
  } catch (error) {
    if (isDiskFullError(error)) return false
    throw error
  }
  const packIds = new Set(storedForms(packs.values()).map(({ id }) => id))
  scan.saved = { stamp: stampOf(statSync(path)), sizeBytes, outdated: new Map(), packIds }
  return true
}

function stampOf({ ino, ctimeMs }: Stats): string {
  return `${ino} ${ctimeMs}`
}

function lineOf(inode: string, file: FileScan, old: FileScan | undefined): Line {
  const before = byIndex(old?.segments)
  const segments = file.segments.map((segment) =>
    isDeepStrictEqual(segment, before.get(segment.index)) ? segment.index : segment,
  )
  return [inode, { ...file, segments }]
}

function isPackLine(line: Line | PackLine): line is PackLine {
  return line[0].startsWith(PACK_PREFIX)
}

function encodePack({ id, blocks, files }: PackTexts): string {
  const pack = { id, blocks: blocks.map((block) => toBase64(block)), files: toBase64(files) }
  return `${JSON.stringify([PACK_PREFIX + id, pack])}\n`
}

function toBase64(text: StoredText): object {
  return { ...text, stored: text.stored.toString('base64') }
}

function decodePack([, pack]: PackLine): PackTexts {
  return mapTexts(pack, ({ stored }) => Buffer.from(String(stored), 'base64'))
}

/** A generous estimate of the size of a scan's lines. */
function jsonBytesMax({ files, packs }: StoredScan): number {
  let bytes = files.jsonBytesMax
  for (const pack of storedForms(packs.values()))
    bytes += Math.ceil(storedBytes(pack) * BASE64_GROWTH) + PACK_JSON_BYTES
  return bytes
}

/** @yields the boot ID, the key and the lines, in pieces */
function* encodeScan({ key, files, packs }: StoredScan): Generator<string> {
  let text = `${bootId()}${FORMAT}\n${key.toString('base64')}\n`
  for (const file of files) {
    text += `${JSON.stringify(file)}\n`
    if (text.length < PIECE_LENGTH) continue
    yield text
    text = ''
  }
  yield text
  for (const pack of storedForms(packs.values())) yield encodePack(pack)
}

export function saveSummary(path: string, stored: StoredSummary): Promise<void> {
  const text = JSON.stringify([bootId() + FORMAT, stored])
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
