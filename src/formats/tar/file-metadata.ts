/**
 * The PAX records in which GNU tar stores extended attributes, ACLs and exact times. The names of
 * attributes are byte strings.
 */
import { ACCESS_ACL, ACL_KEYWORDS, aclText, parseAcl, type IdLookup } from './posix-acl.ts'
import { XATTR_KEYWORD, type PaxRecords } from './tar-header.ts'

const SECOND_NS = 1_000_000_000n
const FRACTION_DIGITS = 9

/** SELinux labels depend on the node, so they are neither saved nor restored. */
export const SELINUX_LABEL = 'security.selinux'

export interface FileMetadata {
  /** Includes the ACLs. */
  readonly xattrs: ReadonlyMap<string, Uint8Array>
  /** Undefined if the header's whole seconds are all there is. */
  readonly modifiedNs: bigint | undefined
}

/** An ACL is stored both as an attribute and as text, which is what `tar --acls` reads. */
export function encodeMetadata({ xattrs, modifiedNs = 0n }: FileMetadata): PaxRecords {
  const records = new Map<string, Uint8Array>()
  if (modifiedNs < 0n || modifiedNs % SECOND_NS !== 0n) {
    records.set('mtime', Buffer.from(timeText(modifiedNs)))
  }
  for (const [name, value] of xattrs) {
    if (name === SELINUX_LABEL) continue
    records.set(XATTR_KEYWORD + name.replaceAll(/[%=]/g, encodeURIComponent), value)
    const keyword = ACL_KEYWORDS.get(name)
    if (keyword !== undefined) records.set(keyword, Buffer.from(aclText(value)))
  }
  return records
}

/** An ACL's attribute takes precedence over its text, which may have another host's user names. */
export function decodeMetadata(
  records: PaxRecords,
  idOf: IdLookup,
): FileMetadata & { readonly skippedAclEntries: readonly string[] } {
  const xattrs = new Map<string, Uint8Array>()
  for (const [keyword, value] of records) {
    if (!keyword.startsWith(XATTR_KEYWORD)) continue
    const name = keyword.slice(XATTR_KEYWORD.length).replaceAll(/%25|%3D/g, decodeURIComponent)
    if (name !== SELINUX_LABEL) xattrs.set(name, value)
  }
  const skippedAclEntries: string[] = []
  for (const [name, keyword] of ACL_KEYWORDS) {
    const text = recordText(records, keyword)
    // An access ACL without a mask only repeats the mode.
    const isEmpty = name === ACCESS_ACL ? !text.includes('mask:') : text === ''
    if (isEmpty || xattrs.has(name)) continue
    const { attribute, skipped } = parseAcl(text, idOf)
    xattrs.set(name, attribute)
    for (const entry of skipped) skippedAclEntries.push(entry)
  }
  return { xattrs, modifiedNs: parseTime(recordText(records, 'mtime')), skippedAclEntries }
}

function recordText(records: PaxRecords, keyword: string): string {
  const value = records.get(keyword)
  return value === undefined ? '' : Buffer.from(value).toString()
}

function timeText(timeNs: bigint): string {
  if (timeNs < 0n) return `-${timeText(-timeNs)}`
  return `${timeNs / SECOND_NS}.${String(timeNs % SECOND_NS).padStart(FRACTION_DIGITS, '0')}`
}

function parseTime(text: string): bigint | undefined {
  const [, seconds, fraction = ''] = /^(-?\d{1,12})(?:\.(\d{0,9})\d*)?$/.exec(text) ?? []
  return seconds === undefined ? undefined : BigInt(seconds + fraction.padEnd(FRACTION_DIGITS, '0'))
}
