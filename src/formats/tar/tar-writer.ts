/**
 * A small tar writer. It writes ustar headers, plus a PAX header for values that do not fit (long
 * names, large files and IDs, extended attributes). The output is deterministic. It is used by
 * exports, `scripts/make-image.ts` and tests.
 */
import {
  BLOCK_BYTES,
  XATTR_KEYWORD,
  latin1,
  paddingBytes,
  type PaxRecords,
  type TarEntryType,
} from './tar-header.ts'
import type { Extent } from './tar-sparse.ts'

/** An archive member. Omitted fields default to zero or empty, except for the mode and type. */
export interface TarMember {
  readonly path: string
  readonly type?: TarEntryType
  readonly mode?: number
  readonly uid?: number
  readonly gid?: number
  readonly modifiedSeconds?: number
  readonly linkPath?: string
  /** The encoding of `path` and `linkPath`: `utf8` by default, or `latin1` for byte strings. */
  readonly nameEncoding?: 'utf8' | 'latin1'
  readonly major?: number
  readonly minor?: number
  readonly xattrs?: Readonly<Record<string, Uint8Array>>
  /** Further PAX records. Keywords are byte strings. */
  readonly records?: PaxRecords | undefined
  /** The size of the content that follows the header. */
  readonly sizeBytes?: number
}

const TYPE_FLAGS: Readonly<Record<TarEntryType, string>> = {
  file: '0',
  hardlink: '1',
  symlink: '2',
  characterDevice: '3',
  blockDevice: '4',
  directory: '5',
  fifo: '6',
}

/** A member's names as byte strings. */
interface Names {
  readonly path: string
  readonly linkPath: string
}

const PAX_NAMES: Names = { path: 'PaxHeader', linkPath: '' }
const NAME_BYTES = 100
/** The largest number that fits in eleven octal digits. */
const MAX_OCTAL = 8 ** 11 - 1
/** The largest user or group ID that fits in seven octal digits. */
const MAX_OCTAL_ID = 8 ** 7 - 1
const DEFAULT_FILE_MODE = 0o644
const DEFAULT_DIRECTORY_MODE = 0o755

/** Builds a member's header blocks. The caller writes the content and then {@link tarPadding}. */
export function tarHeader(member: TarMember): Uint8Array {
  const names = encodeNames(member)
  const records = paxRecords(member, names)
  const paxBytes = records === '' ? 0 : BLOCK_BYTES + records.length + paddingBytes(records.length)
  const blocks = Buffer.allocUnsafe(paxBytes + BLOCK_BYTES).fill(0)
  if (records !== '') {
    writeHeader(new HeaderBlock(blocks, 0), { sizeBytes: records.length }, PAX_NAMES, 'x')
    blocks.write(records, BLOCK_BYTES, 'latin1')
  }
  writeHeader(new HeaderBlock(blocks, paxBytes), member, names, TYPE_FLAGS[member.type ?? 'file'])
  return blocks
}

/**
 * Builds the headers and the map of a sparse file, in version 1.0 of GNU tar's format. The caller
 * writes the extents' data and then {@link tarPadding}.
 */
export function sparseHeader(member: TarMember, extents: readonly Extent[]): Uint8Array {
  const { sizeBytes = 0, path } = member
  // GNU tar takes the size of the file from the last extent.
  const listed = [...extents, { offset: sizeBytes, sizeBytes: 0 }]
  const lines = listed.map((extent) => `${extent.offset}\n${extent.sizeBytes}\n`)
  const text = Buffer.from(`${listed.length}\n${lines.join('')}`)
  const map = Buffer.concat([text, tarPadding(text.length)])
  const header = tarHeader({
    ...member,
    // A reader that does not know the format must not take the map and the extents for the file.
    path: path.replace(/[^/]*$/, 'GNUSparseFile.0/$&'),
    sizeBytes: extents.reduce((sum, extent) => sum + extent.sizeBytes, map.length),
    records: new Map([
      ...(member.records ?? []),
      ['GNU.sparse.major', Buffer.from('1')],
      ['GNU.sparse.minor', Buffer.from('0')],
      ['GNU.sparse.name', Buffer.from(encodeNames(member).path, 'latin1')],
      ['GNU.sparse.realsize', Buffer.from(String(sizeBytes))],
    ]),
  })
  return Buffer.concat([header, map])
}

/** Returns the zeros that pad `sizeBytes` of content to a whole block. */
export function tarPadding(sizeBytes: number): Uint8Array {
  return Buffer.allocUnsafe(paddingBytes(sizeBytes)).fill(0)
}

/** Builds a complete member from content in memory. */
export function tarMember(member: TarMember, content: Uint8Array = new Uint8Array()): Uint8Array {
  const header = tarHeader({ ...member, sizeBytes: content.length })
  return Buffer.concat([header, content, tarPadding(content.length)])
}

/** Returns the two zero blocks that end an archive. */
export function tarEnd(): Uint8Array {
  return new Uint8Array(2 * BLOCK_BYTES)
}

function encodeNames({ path, linkPath = '', nameEncoding }: TarMember): Names {
  if (nameEncoding === 'latin1') return { path, linkPath }
  return { path: latin1(Buffer.from(path)), linkPath: latin1(Buffer.from(linkPath)) }
}

/** Returns the body of the PAX header as a byte string, which is empty if none is needed. */
function paxRecords(member: TarMember, names: Names): string {
  let records = overflowRecords(member, names)
  for (const [name, value] of Object.entries(member.xattrs ?? {}))
    records += paxRecord(XATTR_KEYWORD + latin1(Buffer.from(name)), latin1(value))
  for (const [keyword, value] of member.records ?? []) records += paxRecord(keyword, latin1(value))
  return records
}

/** Returns the records for the values that do not fit in their fields. */
function overflowRecords(member: TarMember, { path, linkPath }: Names): string {
  const { sizeBytes = 0, modifiedSeconds = 0, uid = 0, gid = 0 } = member
  let records = ''
  if (path.length > NAME_BYTES) records += paxRecord('path', path)
  if (linkPath.length > NAME_BYTES) records += paxRecord('linkpath', linkPath)
  if (sizeBytes > MAX_OCTAL) records += paxRecord('size', String(sizeBytes))
  if (modifiedSeconds < 0 || modifiedSeconds > MAX_OCTAL)
    records += paxRecord('mtime', String(modifiedSeconds))
  if (uid > MAX_OCTAL_ID) records += paxRecord('uid', String(uid))
  if (gid > MAX_OCTAL_ID) records += paxRecord('gid', String(gid))
  return records
}

/** Builds `length keyword=value\n`, where the length includes its own digits. */
function paxRecord(keyword: string, value: string): string {
  const rest = ` ${keyword}=${value}\n`
  let length = rest.length + 1
  while (String(length).length + rest.length !== length) length++
  return `${length}${rest}`
}

function writeHeader(
  block: HeaderBlock,
  member: Omit<TarMember, 'path'>,
  names: Names,
  flag: string,
): void {
  const defaultMode = member.type === 'directory' ? DEFAULT_DIRECTORY_MODE : DEFAULT_FILE_MODE
  block.writeText(names.path, 0)
  block.writeOctal(member.mode ?? defaultMode, 100, 7)
  block.writeOctal(member.uid ?? 0, 108, 7)
  block.writeOctal(member.gid ?? 0, 116, 7)
  block.writeOctal(member.sizeBytes ?? 0, 124, 11)
  block.writeOctal(member.modifiedSeconds ?? 0, 136, 11)
  block.writeText(flag, 156)
  block.writeText(names.linkPath, 157)
  block.writeText('ustar\x0000', 257)
  block.writeOctal(member.major ?? 0, 329, 7)
  block.writeOctal(member.minor ?? 0, 337, 7)
  block.writeChecksum()
}

/** Fills a block of zeros, and adds up its bytes on the way. */
class HeaderBlock {
  readonly #bytes: Uint8Array
  readonly #start: number
  /** The checksum's own field counts as eight spaces. */
  #sum = 8 * 0x20

  constructor(bytes: Uint8Array, start: number) {
    this.#bytes = bytes
    this.#start = start
  }

  /** Writes as much of a byte string as fits in a name field. */
  writeText(text: string, offset: number): void {
    const length = Math.min(text.length, NAME_BYTES)
    for (let index = 0; index < length; index++) {
      const byte = text.charCodeAt(index) & 0xff
      this.#bytes[this.#start + offset + index] = byte
      this.#sum += byte
    }
  }

  writeOctal(value: number, offset: number, digits: number): void {
    let rest = Math.max(0, Math.min(Math.floor(value), digits > 7 ? MAX_OCTAL : MAX_OCTAL_ID))
    for (let index = digits - 1; index >= 0; index--, rest = Math.floor(rest / 8)) {
      const byte = 0x30 + (rest & 7)
      this.#bytes[this.#start + offset + index] = byte
      this.#sum += byte
    }
  }

  writeChecksum(): void {
    this.writeOctal(this.#sum, 148, 6)
    this.writeText(' ', 155)
  }
}
