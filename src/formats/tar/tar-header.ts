/**
 * Decodes a tar header block and the PAX records that precede it.
 *
 * Names are *byte strings* (one "latin1" character per byte), because a file name need not be
 * UTF-8. PAX values stay bytes, because capabilities are binary. Every number is checked to be a
 * safe, non-negative integer, and malformed input is rejected with INVALID_ARGUMENT. Sources:
 * POSIX.1-2017 pax and GNU tar's `tar.h`. Where implementations disagree, this follows Go's
 * archive/tar, which Docker uses.
 */
import { badTar } from './tar-error.ts'
import { parseSparseNumber, toExtents, type Extent, type SparseHeader } from './tar-sparse.ts'

export const BLOCK_BYTES = 512

export type TarEntryType =
  | 'file'
  | 'directory'
  | 'symlink'
  | 'hardlink'
  | 'characterDevice'
  | 'blockDevice'
  | 'fifo'

/** One member of an archive. */
export interface TarEntry {
  readonly type: TarEntryType
  /** A byte string exactly as in the archive. It is neither normalised nor trusted. */
  readonly path: string
  /** A byte string, which is empty unless the entry is a symbolic or hard link. */
  readonly linkPath: string
  /** The size of the content in the archive. It is 0 for anything but a file. */
  readonly sizeBytes: number
  /** Set for a sparse file. */
  readonly sparse?: SparseHeader
  /** Permission bits, including setuid, setgid and sticky. */
  readonly mode: number
  readonly uid: number
  readonly gid: number
  /** Seconds since the epoch, possibly fractional. */
  readonly modifiedSeconds: number
  readonly major: number
  readonly minor: number
  /** Extended attributes (`SCHILY.xattr.*` records): names as text, values as bytes. */
  readonly xattrs: ReadonlyMap<string, Uint8Array>
}

/** The records of one PAX header: keyword → value. */
export type PaxRecords = ReadonlyMap<string, Uint8Array>

const TYPES: Readonly<Record<string, TarEntryType>> = {
  '\0': 'file',
  '0': 'file',
  '7': 'file',
  S: 'file',
  '1': 'hardlink',
  '2': 'symlink',
  '3': 'characterDevice',
  '4': 'blockDevice',
  '5': 'directory',
  '6': 'fifo',
}

const MODE_MASK = 0o7777
export const XATTR_KEYWORD = 'SCHILY.xattr.'
const SPARSE_MAP = 'GNU.sparse.map'
/** The first version of the sparse format repeats these keywords once per extent. */
const SPARSE_EXTENT_KEYWORDS: ReadonlySet<string> = new Set([
  'GNU.sparse.offset',
  'GNU.sparse.numbytes',
])
/** The largest user or group ID that the kernel accepts. */
const MAX_ID = 0xffff_fffe
/** Later timestamps are clamped to this one, in the year 2514. */
const MAX_SECONDS = 2 ** 34

const FIELDS = {
  name: [0, 100],
  mode: [100, 108],
  uid: [108, 116],
  gid: [116, 124],
  size: [124, 136],
  time: [136, 148],
  checksum: [148, 156],
  link: [157, 257],
  major: [329, 337],
  minor: [337, 345],
  prefix: [345, 500],
  /** Used only by the old GNU sparse format. */
  sparseSize: [483, 495],
} as const satisfies Record<string, readonly [number, number]>

/** Returns the number of zeros that pad content to a whole block. */
export function paddingBytes(sizeBytes: number): number {
  return (BLOCK_BYTES - (sizeBytes % BLOCK_BYTES)) % BLOCK_BYTES
}

export function typeFlag(block: Uint8Array): string {
  return String.fromCharCode(block[156] ?? 0)
}

/** Returns the size field of a header block. Used for the extension headers before an entry. */
export function rawSize(block: Uint8Array): number {
  return decodeNumber(block, FIELDS.size, 'size')
}

/** Whether a block has the ustar magic, which all but the oldest archives use. */
export function hasMagic(block: Uint8Array): boolean {
  return latin1(block, 257, 262) === 'ustar'
}

/** Whether a header block's checksum is correct. The block must be aligned to four bytes. */
export function hasValidChecksum(block: Uint8Array): boolean {
  // Adds four bytes at a time, into two sums of 16 bits that cannot overflow.
  const words = new Int32Array(block.buffer, block.byteOffset, BLOCK_BYTES / 4)
  let sums = 0
  for (let index = 0; index < words.length; index++) {
    const word = words[index] ?? 0
    sums = (sums + (word & 0xff_00ff) + ((word >>> 8) & 0xff_00ff)) | 0
  }
  let sum = (sums & 0xffff) + (sums >>> 16)
  // The checksum's own field counts as spaces.
  const [start, end]: readonly [number, number] = FIELDS.checksum
  for (let index = start; index < end; index++) sum += 0x20 - (block[index] ?? 0)
  const stored = cString(block, FIELDS.checksum).trim()
  return /^[0-7]+$/.test(stored) && Number.parseInt(stored, 8) === sum
}

/** The extension headers that precede an entry: PAX records and GNU long names. */
interface ExtensionHeaders {
  readonly pax: PaxRecords
  readonly longPath?: string | undefined
  readonly longLink?: string | undefined
}

/** Decodes a header block together with its extension headers. @throws INVALID_ARGUMENT */
export function decodeHeader(block: Uint8Array, extensions: ExtensionHeaders): TarEntry {
  const { pax } = extensions
  const path =
    paxText(pax, 'GNU.sparse.name') ??
    paxText(pax, 'path') ??
    extensions.longPath ??
    headerPath(block)
  const type = entryType(typeFlag(block), path)
  const sparse = type === 'file' ? decodeSparseHeader(block, pax) : undefined
  return {
    type,
    path: checkNoNul(path),
    linkPath: type === 'symlink' || type === 'hardlink' ? decodeLinkPath(block, extensions) : '',
    sizeBytes: type === 'file' ? (paxNumber(pax, 'size') ?? rawSize(block)) : 0,
    mode: decodeNumber(block, FIELDS.mode, 'mode') & MODE_MASK,
    uid: checkId(paxNumber(pax, 'uid') ?? decodeNumber(block, FIELDS.uid, 'uid')),
    gid: checkId(paxNumber(pax, 'gid') ?? decodeNumber(block, FIELDS.gid, 'gid')),
    modifiedSeconds: modifiedSeconds(block, pax),
    major: decodeNumber(block, FIELDS.major, 'major'),
    minor: decodeNumber(block, FIELDS.minor, 'minor'),
    xattrs: extendedAttributes(pax),
    ...(sparse === undefined ? {} : { sparse }),
  }
}

function entryType(flag: string, path: string): TarEntryType {
  const type = TYPES[flag]
  if (type === undefined) throw badTar(`entry type ${JSON.stringify(flag)} is not supported`)
  // Before ustar, a directory was stored as a file with a trailing slash.
  return type === 'file' && flag !== '7' && path.endsWith('/') ? 'directory' : type
}

function decodeLinkPath(block: Uint8Array, extensions: ExtensionHeaders): string {
  return checkNoNul(
    paxText(extensions.pax, 'linkpath') ?? extensions.longLink ?? cString(block, FIELDS.link),
  )
}

function checkNoNul(path: string): string {
  if (path.includes('\0')) throw badTar('a name contains a NUL byte')
  return path
}

/** Decodes the body of a PAX header: `length keyword=value\n` records. @throws INVALID_ARGUMENT */
export function decodePax(body: Uint8Array): PaxRecords {
  const records = new Map<string, Uint8Array>()
  const map: string[] = []
  let offset = 0
  while (offset < body.length) {
    const space = body.indexOf(0x20, offset)
    const digits = space === -1 ? '' : latin1(body, offset, space)
    const length = /^[0-9]{1,10}$/.test(digits) ? Number(digits) : 0
    const end = offset + length
    const equals = body.indexOf(0x3d, space + 1)
    const isComplete =
      end <= body.length && body[end - 1] === 0x0a && equals > space && equals < end
    if (length === 0 || !isComplete) throw badTar('PAX header is malformed')
    const keyword = latin1(body, space + 1, equals)
    const value = new Uint8Array(body.subarray(equals + 1, end - 1))
    if (SPARSE_EXTENT_KEYWORDS.has(keyword)) map.push(latin1(value))
    else records.set(keyword, value)
    offset = end
  }
  if (map.length > 0) records.set(SPARSE_MAP, Buffer.from(map.join(','), 'latin1'))
  return records
}

/** Returns the bytes before the first NUL as a byte string. */
export function untilNul(bytes: Uint8Array): string {
  return cString(bytes, [0, bytes.length])
}

/** Returns bytes as a byte string. */
export function latin1(bytes: Uint8Array, start = 0, end = bytes.length): string {
  return (Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes)).toString('latin1', start, end)
}

function cString(block: Uint8Array, [start, limit]: readonly [number, number]): string {
  let end = start
  while (end < limit && block[end] !== 0) end++
  return latin1(block, start, end)
}

function headerPath(block: Uint8Array): string {
  const name = cString(block, FIELDS.name)
  const [start, end] = FIELDS.prefix
  if (block[start] === 0 || latin1(block, 257, 263) !== 'ustar\0') return name
  const isStar = latin1(block, 508, 512) === 'tar\0'
  const prefix = cString(block, [start, isStar ? start + 131 : end])
  return `${prefix}/${name}`
}

/** Decodes a numeric field: octal, or GNU's base 256 if the high bit is set. */
function decodeNumber(
  block: Uint8Array,
  field: readonly [number, number],
  fieldName: string,
): number {
  let [index, end] = field
  if (((block[index] ?? 0) & 0x80) !== 0)
    return decodeBase256(block.subarray(index, end), fieldName)
  while (index < end && isBlank(block[index])) index++
  while (index < end && isBlank(block[end - 1])) end--
  const value = decodeOctal(block, index, end)
  if (value === undefined) throw badTar(`${fieldName} field is malformed`)
  return value
}

function isBlank(byte: number | undefined): boolean {
  return byte === 0 || byte === 0x20
}

function decodeOctal(block: Uint8Array, start: number, end: number): number | undefined {
  let value = 0
  for (let index = start; index < end; index++) {
    const digit = (block[index] ?? 0) - 0x30
    if (digit < 0 || digit > 7) return undefined
    value = value * 8 + digit
  }
  return value
}

function decodeBase256(bytes: Uint8Array, fieldName: string): number {
  const isNegative = ((bytes[0] ?? 0) & 0x40) !== 0
  if (isNegative && fieldName === 'time') return 0
  let value = BigInt((bytes[0] ?? 0) & 0x3f)
  for (const byte of bytes.subarray(1)) value = (value << 8n) | BigInt(byte)
  if (isNegative || value > BigInt(Number.MAX_SAFE_INTEGER))
    throw badTar(`${fieldName} is out of range`)
  return Number(value)
}

function paxText(pax: PaxRecords, keyword: string): string | undefined {
  const value = pax.get(keyword)
  return value === undefined || value.length === 0 ? undefined : latin1(value)
}

function paxNumber(pax: PaxRecords, keyword: string): number | undefined {
  const digits = paxText(pax, keyword)
  if (digits === undefined) return undefined
  const value = Number(digits)
  if (!/^[0-9]+$/.test(digits) || !Number.isSafeInteger(value)) {
    throw badTar(`PAX ${keyword} is malformed`)
  }
  return value
}

function checkId(value: number): number {
  if (value > MAX_ID) throw badTar('user or group id is out of range')
  return value
}

function modifiedSeconds(block: Uint8Array, pax: PaxRecords): number {
  const digits = paxText(pax, 'mtime')
  const seconds = digits === undefined ? decodeNumber(block, FIELDS.time, 'time') : Number(digits)
  if (!Number.isFinite(seconds)) throw badTar('PAX mtime is malformed')
  return Math.min(Math.max(seconds, 0), MAX_SECONDS)
}

function extendedAttributes(pax: PaxRecords): Map<string, Uint8Array> {
  const attributes = new Map<string, Uint8Array>()
  for (const [keyword, value] of pax) {
    if (!keyword.startsWith(XATTR_KEYWORD)) continue
    const name = Buffer.from(keyword.slice(XATTR_KEYWORD.length), 'latin1').toString()
    attributes.set(name, value)
  }
  return attributes
}

const EXTENT_BYTES = 24
const NUMBER_BYTES = 12
/**
 * The layout of the extent list in a header and in a continuation block: its offset, its number of
 * slots, and the offset of the flag that says whether another block follows.
 */
const HEADER_EXTENTS = { offset: 386, count: 4, more: 482 } as const
const BLOCK_EXTENTS = { offset: 0, count: 21, more: 504 } as const

function decodeSparseHeader(block: Uint8Array, pax: PaxRecords): SparseHeader | undefined {
  if (typeFlag(block) === 'S') {
    const { extents, hasMore } = decodeExtents(block, HEADER_EXTENTS)
    const sizeBytes = decodeNumber(block, FIELDS.sparseSize, 'size')
    return { sizeBytes, extents, rest: hasMore ? 'blocks' : 'none' }
  }
  if (paxText(pax, 'GNU.sparse.major') === '1') {
    const sizeBytes = paxNumber(pax, 'GNU.sparse.realsize') ?? 0
    return { sizeBytes, extents: [], rest: 'content' }
  }
  const sizeBytes = paxNumber(pax, 'GNU.sparse.size')
  if (sizeBytes === undefined) return undefined
  const numbers = paxText(pax, SPARSE_MAP)?.split(',').map(parseSparseNumber) ?? []
  return { sizeBytes, extents: toExtents(numbers), rest: 'none' }
}

/** Returns the extents of a continuation block, and whether another block follows. */
export function decodeContinuationBlock(block: Uint8Array): ReturnType<typeof decodeExtents> {
  return decodeExtents(block, BLOCK_EXTENTS)
}

function decodeExtents(
  block: Uint8Array,
  layout: { readonly offset: number; readonly count: number; readonly more: number },
): { readonly extents: readonly Extent[]; readonly hasMore: boolean } {
  const extents: Extent[] = []
  for (let index = 0; index < layout.count; index += 1) {
    const start = layout.offset + index * EXTENT_BYTES
    const middle = start + NUMBER_BYTES
    // An empty slot ends the list.
    if (block[start] === 0) break
    extents.push({
      offset: decodeNumber(block, [start, middle], 'offset'),
      sizeBytes: decodeNumber(block, [middle, middle + NUMBER_BYTES], 'size'),
    })
  }
  return { extents, hasMore: block[layout.more] !== 0 }
}
