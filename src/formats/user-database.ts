/** Parses the `/etc/passwd` and `/etc/group` of a host or an image, skipping malformed lines. */

export interface PasswdEntry {
  readonly name: string
  readonly uid: number
  readonly gid: number
  readonly home: string
}

export interface GroupEntry {
  readonly name: string
  readonly gid: number
  readonly members: readonly string[]
}

/** The largest UID or GID that OCI runtimes accept. */
export const ID_MAX = 2 ** 31 - 1

export function parsePasswd(text: string): PasswdEntry[] {
  return splitRows(text).flatMap(([name = '', , uidText = '', gidText = '', , home = '']) => {
    const uid = parseId(uidText)
    const gid = parseId(gidText)
    if (uid === undefined || gid === undefined) return []
    return [{ name, uid, gid, home: home === '' ? '/' : home }]
  })
}

export function parseGroups(text: string): GroupEntry[] {
  return splitRows(text).flatMap(([name = '', , gidText = '', members = '']) => {
    const gid = parseId(gidText)
    return gid === undefined ? [] : [{ name, gid, members: members.split(',') }]
  })
}

/** Parses a UID or GID. Returns undefined if it is invalid. */
export function parseId(text: string): number | undefined {
  if (!/^\d{1,10}$/.test(text)) return undefined
  const id = Number(text)
  return id <= ID_MAX ? id : undefined
}

function splitRows(text: string): string[][] {
  return text
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((line) => line.split(':'))
}
