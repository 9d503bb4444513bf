/**
 * A small tar writer. It writes ustar headers, plus a PAX header for values that do not fit (long
 * names, large files and IDs, extended attributes). The output is deterministic. It is used by
 * exports, `scripts/make-image.ts` and tests.
 */
import { BLOCK_BYTES, type PaxRecords, type TarEntryType } from './tar-header.ts'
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

const NAME_BYTES = 100
/** The largest number that fits in eleven octal digits. */
const MAX_OCTAL = 8 ** 11 - 1
/** The largest user or group ID that fits in seven octal digits. */
const MAX_OCTAL_ID = 8 ** 7 - 1
const DEFAULT_FILE_MODE = 0o644
const DEFAULT_DIRECTORY_MODE = 0o755

/** Builds a member's header blocks. The caller writes the content and then {@link tarPadding}. */
export function tarHeader(member: TarMember): Uint8Array {
  const records = paxRecords(member)
  for (const [keyword, value] of member.records ?? [])
    records.push(paxRecord(keyword, value, 'latin1'))
  const header = headerBlock(member)
  if (records.length === 0) return header
  const body = Buffer.concat(records)
  const paxHeader = headerBlock({ path: 'PaxHeader', sizeBytes: body.length }, 'x')
  return Buffer.concat([paxHeader, body, tarPadding(body.length), header])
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
      ['GNU.sparse.name', encodeNames(member).path],
      ['GNU.sparse.realsize', Buffer.from(String(sizeBytes))],
    ]),
  })
  return Buffer.concat([header, map])
}

/** Returns the zeros that pad `sizeBytes` of content to a whole block. */
export function tarPadding(sizeBytes: number): Uint8Array {
  return new Uint8Array((BLOCK_BYTES - (sizeBytes % BLOCK_BYTES)) % BLOCK_BYTES)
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

function encodeNames(member: TarMember): { readonly path: Buffer; readonly linkPath: Buffer } {
  const { path, linkPath = '', nameEncoding } = member
  return { path: Buffer.from(path, nameEncoding), linkPath: Buffer.from(linkPath, nameEncoding) }
}

function paxRecords(member: TarMember): Uint8Array[] {
  const records: Uint8Array[] = []
  const { sizeBytes = 0, modifiedSeconds = 0, xattrs = {} } = member
  const { path, linkPath } = encodeNames(member)
  if (path.length > NAME_BYTES) records.push(paxRecord('path', path))
  if (linkPath.length > NAME_BYTES) records.push(paxRecord('linkpath', linkPath))
  if (sizeBytes > MAX_OCTAL) records.push(paxRecord('size', Buffer.from(String(sizeBytes))))
  if (modifiedSeconds < 0 || modifiedSeconds > MAX_OCTAL) {
    records.push(paxRecord('mtime', Buffer.from(String(modifiedSeconds))))
  }
  for (const field of ['uid', 'gid'] as const) {
    const id = member[field] ?? 0
    if (id > MAX_OCTAL_ID) records.push(paxRecord(field, Buffer.from(String(id))))
  }
  for (const [name, value] of Object.entries(xattrs)) {
    records.push(paxRecord(`SCHILY.xattr.${name}`, value))
  }
  return records
}

/** Builds `length keyword=value\n`, where the length includes its own digits. */
function paxRecord(keyword: string, value: Uint8Array, encoding?: 'latin1'): Uint8Array {
  const rest = Buffer.concat([Buffer.from(` ${keyword}=`, encoding), value, Buffer.from('\n')])
  let length = rest.length + 1
  while (String(length).length + rest.length !== length) length++
  return Buffer.concat([Buffer.from(String(length)), rest])
}

function headerBlock(member: TarMember, flag = TYPE_FLAGS[member.type ?? 'file']): Uint8Array {
  const block = Buffer.alloc(BLOCK_BYTES)
  const writeOctal = (value: number, offset: number, width: number): void => {
    const digits = Math.max(0, Math.min(value, 8 ** (width - 1) - 1)).toString(8)
    block.write(digits.padStart(width - 1, '0'), offset, 'latin1')
  }
  const defaultMode = member.type === 'directory' ? DEFAULT_DIRECTORY_MODE : DEFAULT_FILE_MODE
  const { path, linkPath } = encodeNames(member)
  block.set(path.subarray(0, NAME_BYTES), 0)
  writeOctal(member.mode ?? defaultMode, 100, 8)
  writeOctal(member.uid ?? 0, 108, 8)
  writeOctal(member.gid ?? 0, 116, 8)
  writeOctal(member.sizeBytes ?? 0, 124, 12)
  writeOctal(member.modifiedSeconds ?? 0, 136, 12)
  block.fill(' ', 148, 156)
  block.write(flag, 156, 'latin1')
  block.set(linkPath.subarray(0, NAME_BYTES), 157)
  block.write('ustar\x0000', 257, 'latin1')
  writeOctal(member.major ?? 0, 329, 8)
  writeOctal(member.minor ?? 0, 337, 8)
  const checksum = block.reduce((sum, byte) => sum + byte, 0)
  block.write(`${checksum.toString(8).padStart(6, '0')}\0 `, 148, 'latin1')
  return block
}
