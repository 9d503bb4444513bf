/**
 * The format of a snapshot file, which is specific to this library.
 *
 *   magic (8) · header length (4) · header (checksummed msgpack) · content …
 *   · SHA-256 of the content (32) · size (8) · CRC-32 (4) · magic (8)
 *
 * A file without a footer is not a snapshot, and a header or content that fails its CRC-32 is
 * always rejected. The digest identifies the snapshot (`SnapshotIdentity`). Version 1 files
 * (`SKSNAP01`) have no digest. They can still be read: the digest is computed from the content.
 */
import { crc32 } from 'node:zlib'
import type { FileHandle } from 'node:fs/promises'
import { Packr } from 'msgpackr'
import { RaftError } from '../base/errors.ts'
import type { ConfState, SnapshotMetadata } from '../core/log/entry.ts'
import { addChecksum, verifyChecksum } from './log-records.ts'

const MAGIC = new TextEncoder().encode('SKSNAP02')
const MAGIC_WITHOUT_DIGEST = new TextEncoder().encode('SKSNAP01')
const LENGTH_BYTES = 4
const SIZE_BYTES = 8
const PREFIX_BYTES = MAGIC.length + LENGTH_BYTES
const DIGEST_BYTES = 32
const TAIL_BYTES = SIZE_BYTES + LENGTH_BYTES + MAGIC.length
/** Maximum header size. The membership of thousands of servers is far smaller. */
const HEADER_BYTES_MAX = 16 * 1024 * 1024
/** Size of each read. */
const CHUNK_BYTES = 256 * 1024

const packr = new Packr({ useRecords: false })

/** The decoded header and footer of a snapshot file. */
interface SnapshotEnvelope {
  readonly metadata: SnapshotMetadata
  readonly membership: Uint8Array
  /** File offset of the content. */
  readonly contentStart: number
  readonly sizeBytes: number
  readonly checksum: number
  /** `undefined` in a version 1 file. */
  readonly digest: string | undefined
}

/** Encodes the bytes before the content. */
export function encodeHeader(metadata: SnapshotMetadata, membership: Uint8Array): Uint8Array {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = metadata.conf
  const conf = [voters, votersOutgoing, learners, learnersNext, autoLeave]
  const header = addChecksum(packr.pack([metadata.index, metadata.term, conf, membership]))
  const bytes = new Uint8Array(PREFIX_BYTES + header.length)
  bytes.set(MAGIC)
  new DataView(bytes.buffer).setUint32(MAGIC.length, header.length)
  bytes.set(header, PREFIX_BYTES)
  return bytes
}

/** Encodes the bytes after the content. */
export function encodeFooter(sizeBytes: number, checksum: number, digest: string): Uint8Array {
  const bytes = new Uint8Array(DIGEST_BYTES + TAIL_BYTES)
  const view = new DataView(bytes.buffer, DIGEST_BYTES)
  bytes.set(Buffer.from(digest, 'hex'))
  view.setBigUint64(0, BigInt(sizeBytes))
  view.setUint32(SIZE_BYTES, checksum)
  bytes.set(MAGIC, bytes.length - MAGIC.length)
  return bytes
}

/** Reads the header and footer. @throws STORAGE_CORRUPT if the file is not a complete snapshot */
export async function readHeaderAndFooter(
  file: FileHandle,
  name: string,
): Promise<SnapshotEnvelope> {
  const fileBytes = (await file.stat()).size
  const prefix = await readExactly(file, 0, PREFIX_BYTES)
  const tail = await readExactly(file, fileBytes - TAIL_BYTES, TAIL_BYTES)
  const digestBytes = hasMagicAtBothEnds(MAGIC, prefix, tail) ? DIGEST_BYTES : 0
  const hasKnownMagic = digestBytes > 0 || hasMagicAtBothEnds(MAGIC_WITHOUT_DIGEST, prefix, tail)
  if (prefix === undefined || tail === undefined || !hasKnownMagic) {
    throw corruptError(name, 'the file is incomplete')
  }
  const headerBytes = toDataView(prefix).getUint32(MAGIC.length)
  const header =
    headerBytes > HEADER_BYTES_MAX ? undefined : await readExactly(file, PREFIX_BYTES, headerBytes)
  const payload = header === undefined ? undefined : verifyChecksum(header)
  if (payload === undefined) throw corruptError(name, 'header checksum mismatch')
  const contentStart = PREFIX_BYTES + headerBytes
  const sizeBytes = Number(toDataView(tail).getBigUint64(0))
  const contentEnd = contentStart + sizeBytes
  if (contentEnd + digestBytes + TAIL_BYTES !== fileBytes)
    throw corruptError(name, 'the file size does not match the footer')
  const checksum = toDataView(tail).getUint32(SIZE_BYTES)
  const bytes = await readExactly(file, contentEnd, digestBytes)
  const digest = digestBytes === 0 || bytes === undefined ? undefined : toHex(bytes)
  return { ...decodeHeader(payload), contentStart, sizeBytes, checksum, digest }
}

/**
 * Reads the content from `offset`. A read from offset 0 verifies the checksum before yielding the
 * last chunk.
 * @yields chunks in order
 * @throws STORAGE_CORRUPT
 */
export async function* readContent(
  file: FileHandle,
  envelope: SnapshotEnvelope,
  { name, offset = 0 }: { readonly name: string; readonly offset?: number },
): AsyncGenerator<Uint8Array> {
  let position = envelope.contentStart + offset
  let remaining = envelope.sizeBytes - offset
  let checksum = 0
  while (remaining > 0) {
    const chunk = await readExactly(file, position, Math.min(CHUNK_BYTES, remaining))
    if (chunk === undefined) throw corruptError(name, 'the file is truncated')
    checksum = crc32(chunk, checksum)
    position += chunk.length
    remaining -= chunk.length
    const isCorrupt = remaining === 0 && offset === 0 && checksum !== envelope.checksum
    if (isCorrupt) throw corruptError(name, 'content checksum mismatch')
    yield chunk
  }
}

type HeaderRow = readonly [number, number, ConfRow, Uint8Array]
type ConfRow = readonly [number[], number[], number[], number[], boolean]

function decodeHeader(payload: Uint8Array): Pick<SnapshotEnvelope, 'metadata' | 'membership'> {
  const [index, term, row, membership]: HeaderRow = packr.unpack(payload)
  const [voters, votersOutgoing, learners, learnersNext, autoLeave] = row
  const conf: ConfState = { voters, votersOutgoing, learners, learnersNext, autoLeave }
  return { metadata: { index, term, conf }, membership }
}

function hasMagicAtBothEnds(
  magic: Uint8Array,
  prefix: Uint8Array | undefined,
  tail: Uint8Array | undefined,
): boolean {
  const end = tail?.subarray(TAIL_BYTES - magic.length)
  return magic.every((byte, position) => prefix?.[position] === byte && end?.[position] === byte)
}

function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

/** Reads `length` bytes at `position`. Returns `undefined` if that range is outside the file. */
export async function readExactly(
  file: FileHandle,
  position: number,
  length: number,
): Promise<Uint8Array | undefined> {
  if (position < 0) return undefined
  const bytes = new Uint8Array(length)
  let filled = 0
  while (filled < length) {
    const { bytesRead } = await file.read(bytes, filled, length - filled, position + filled)
    if (bytesRead === 0) return undefined
    filled += bytesRead
  }
  return bytes
}

function toDataView(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
}

function corruptError(name: string, problem: string): RaftError {
  return new RaftError('STORAGE_CORRUPT', `snapshot ${name}: ${problem}`)
}
