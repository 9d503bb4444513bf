/**
 * Reads a file that may have changed. A keyed checksum, which is much faster than chunking and
 * SHA-256, picks the segments that did. The key and the checksums never leave the node.
 */
import type { FileHandle } from 'node:fs/promises'
import { SMALL_FILE_BYTES, type FileInfo } from '../../host/files/file-inspection.ts'
import { openFile } from '../../host/files/rooted-files.ts'
import { nextDataOffset } from '../../host/system-calls.ts'
import { CHUNK_BYTES } from '../../image/chunks/chunker.ts'
import type { FileScan, ScannedSegment } from './scanned-files.ts'
import { SEGMENT_BYTES, byIndex, keyOf, readAt, segmentLength } from './segments.ts'
import { splitIntoChunks, type Segment } from './segments.ts'
import type { Settling } from './settling.ts'
import { KeyedChecksum } from './tree-checksum.ts'
import { inodeKey } from './tree-listing.ts'
import type { FileBatch } from './tree-walk.ts'

const BLOCK_BYTES = 512

/** An open file of the volume, or its clone. */
export interface ClonedFile {
  readonly path: string
  readonly file: FileInfo
  readonly handle: FileHandle
}

export interface ReadingOptions {
  readonly signal: AbortSignal
  readonly onRead?: (bytes: number) => void
  /** Receives each segment that changed. The bytes are valid until the result settles. */
  readonly onChange?: (
    bytes: Buffer,
    segment: Segment,
    before: Segment | undefined,
    inode: string,
  ) => Promise<void>
  /**
   * Is offered each large file that may have changed. If it returns true, the file is not read, and
   * its entry has no segments until it is passed to `readClones`.
   */
  readonly maybeClone?: ((original: ClonedFile) => Promise<boolean>) | undefined
}

export interface ReadingPass extends ReadingOptions {
  readonly key: Buffer
  readonly settling: Settling
  readonly buffer: Buffer
  /** The scans of cloned files. They keep their old segments, for the comparison. */
  readonly cloned: Set<FileScan>
}

/** Most files need no asynchronous work, so this returns a promise only if it has to. */
export function readSmallFile(
  { file, old, content }: { file: FileInfo; old: FileScan | undefined; content: Buffer },
  pass: ReadingPass,
): FileScan | Promise<FileScan> {
  pass.onRead?.(content.length)
  const toScan = (...segments: ScannedSegment[]): FileScan => pass.settling.toScan(file, segments)
  if (content.length === 0 || isZero(content)) return toScan()
  const before = old?.segments[0]?.index === 0 ? old.segments[0] : undefined
  if (content.length > CHUNK_BYTES.min || pass.onChange !== undefined)
    return scanSegment({ file, index: 0, bytes: content, before }, pass).then(toScan)
  const keys = keyOf(content)
  return toScan(before?.keys === keys ? before : { index: 0, keys })
}

export async function readLargeFile(
  { file, old, batch }: { file: FileInfo; old: FileScan | undefined; batch: FileBatch },
  pass: ReadingPass,
): Promise<FileScan | undefined> {
  await pass.settling.beforeRead([file])
  const { directory } = batch
  await using handle = await openFile({ directory, name: file.name })
  if (handle === undefined || (await handle.stat({ bigint: true })).ino !== file.ino)
    return undefined
  const open = { path: batch.prefix + file.name, file, handle }
  const isCloned = file.sizeBytes > SMALL_FILE_BYTES && (await pass.maybeClone?.(open))
  if (isCloned !== true) return pass.settling.toScan(file, await readSegments(open, old, pass))
  const scan = pass.settling.toScan(file, old?.segments ?? [])
  pass.cloned.add(scan)
  return scan
}

export async function readSegments(
  { file, handle }: ClonedFile,
  old: FileScan | undefined,
  pass: ReadingPass,
): Promise<ScannedSegment[]> {
  const earlier = byIndex(old?.segments)
  const segments: ScannedSegment[] = []
  for (const index of segmentsWithData(handle, file)) {
    pass.signal.throwIfAborted()
    const bytes = pass.buffer.subarray(0, segmentLength(index, file.sizeBytes))
    await readAt(handle, bytes, index * SEGMENT_BYTES)
    pass.onRead?.(bytes.length)
    if (isZero(bytes)) continue
    segments.push(await scanSegment({ file, index, bytes, before: earlier.get(index) }, pass))
  }
  return segments
}

async function scanSegment(
  read: { file: FileInfo; index: number; bytes: Buffer; before: ScannedSegment | undefined },
  pass: ReadingPass,
): Promise<ScannedSegment> {
  const { file, index, bytes, before } = read
  // For a single chunk, the checksum would cost as much as the digest.
  const checksum =
    bytes.length > CHUNK_BYTES.min ? new KeyedChecksum(pass.key).add(bytes).finish() : undefined
  if (checksum !== undefined && before?.checksum === checksum) return before
  const keys = await splitIntoChunks(bytes)
  if (checksum === undefined && before?.keys === keys) return before
  const segment = { index, keys, ...(checksum !== undefined && { checksum }) }
  await pass.onChange?.(bytes, segment, before, inodeKey(file))
  return segment
}

/** @yields the index of each segment that is not a hole */
function* segmentsWithData(
  file: FileHandle,
  { sizeBytes: size, blocks }: FileInfo,
): Generator<number> {
  const isSparse = blocks * BLOCK_BYTES < size
  for (let offset = 0; offset < size;) {
    if (isSparse) offset = nextDataOffset(file.fd, offset) ?? Infinity
    if (offset >= size) return
    const index = Math.floor(offset / SEGMENT_BYTES)
    yield index
    offset = (index + 1) * SEGMENT_BYTES
  }
}

function isZero(bytes: Buffer): boolean {
  return bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1))
}
