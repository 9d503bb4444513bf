/**
 * Converts POSIX ACLs between the kernel's extended attributes and the text in tar archives.
 * Sources: `include/uapi/linux/posix_acl_xattr.h` and acl(5).
 */

export const ACCESS_ACL = 'system.posix_acl_access'

/** The PAX keyword for each of the two extended attributes that hold ACLs. */
export const ACL_KEYWORDS: ReadonlyMap<string, string> = new Map([
  [ACCESS_ACL, 'SCHILY.acl.access'],
  ['system.posix_acl_default', 'SCHILY.acl.default'],
])

const VERSION = 2
const HEADER_BYTES = 4
const ENTRY_BYTES = 8
const NO_ID = 0xffff_ffff

/** The tags of entries without an ID. The tag for a named user or group is twice as large. */
const TAGS: Readonly<Record<string, number>> = { user: 0x01, group: 0x04, mask: 0x10, other: 0x20 }
const PERMISSIONS = ['---', '--x', '-w-', '-wx', 'r--', 'r-x', 'rw-', 'rwx']

/** Some archivers append the numeric ID to an entry with a name. */
const ENTRY_TEXT = /^(user|group|mask|other):(?:([^:]*):)?([r-][w-][x-])(?::(\d+))?$/

interface AclEntry {
  readonly tag: number
  readonly permissions: number
  readonly id: number
}

/** Returns the ID of a user or group, or undefined if the name is unknown. */
export type IdLookup = (kind: 'user' | 'group', name: string) => number | undefined

/** Formats an attribute that the kernel has returned. IDs are numeric. */
export function aclText(attribute: Uint8Array): string {
  const lines = decode(attribute).map(({ tag, permissions, id }) => {
    const isNamed = !Object.values(TAGS).includes(tag)
    const kind = Object.keys(TAGS).find((key) => TAGS[key] === (isNamed ? tag / 2 : tag))
    return `${kind}:${isNamed ? id : ''}:${PERMISSIONS[permissions]}\n`
  })
  return lines.join('')
}

/** Returns the attribute, and the entries that it lacks because they could not be resolved. */
export function parseAcl(
  text: string,
  idOf: IdLookup,
): { readonly attribute: Uint8Array; readonly skipped: readonly string[] } {
  const lines = text.replaceAll(/#.*/g, '').split(/[,\n]/)
  const entries: AclEntry[] = []
  const skipped: string[] = []
  for (const line of lines.map((untrimmed) => untrimmed.trim()).filter(Boolean)) {
    const entry = parseEntry(line, idOf)
    if (entry === undefined) skipped.push(line)
    else entries.push(entry)
  }
  return { attribute: encode(entries.toSorted((a, b) => a.tag - b.tag || a.id - b.id)), skipped }
}

/**
 * Returns the mode for a file that loses its ACL. The group bits of a file with an ACL are the
 * mask, which can allow more than the owning group may do.
 */
export function modeWithoutAcl(mode: number, attribute: Uint8Array): number {
  const group = decode(attribute).find(({ tag }) => tag === TAGS['group'])
  return mode & (~0o070 | ((group?.permissions ?? 0) << 3))
}

function parseEntry(line: string, idOf: IdLookup): AclEntry | undefined {
  const [, kind = '', name = '', letters = '', appendedId] = ENTRY_TEXT.exec(line) ?? []
  const tag = TAGS[kind]
  const permissions = PERMISSIONS.indexOf(letters)
  if (tag === undefined) return undefined
  if (name === '') return { tag, permissions, id: NO_ID }
  if (kind !== 'user' && kind !== 'group') return undefined
  const digits = appendedId ?? name
  const id = /^\d+$/.test(digits) ? Number(digits) : idOf(kind, name)
  return id !== undefined && id < NO_ID ? { tag: 2 * tag, permissions, id } : undefined
}

function decode(attribute: Uint8Array): AclEntry[] {
  const bytes = Buffer.from(attribute)
  const entries: AclEntry[] = []
  for (let start = HEADER_BYTES; start + ENTRY_BYTES <= bytes.length; start += ENTRY_BYTES) {
    entries.push({
      tag: bytes.readUInt16LE(start),
      permissions: bytes.readUInt16LE(start + 2),
      id: bytes.readUInt32LE(start + 4),
    })
  }
  return entries
}

function encode(entries: readonly AclEntry[]): Uint8Array {
  const bytes = Buffer.alloc(HEADER_BYTES + entries.length * ENTRY_BYTES)
  let offset = bytes.writeUInt32LE(VERSION)
  for (const { tag, permissions, id } of entries) {
    offset = bytes.writeUInt16LE(tag, offset)
    offset = bytes.writeUInt16LE(permissions, offset)
    offset = bytes.writeUInt32LE(id, offset)
  }
  return bytes
}
