/** Texts of `/etc/passwd` and `/etc/group`, a host's or an image's. Wrong lines are left out. */

/** A user. */
export interface PasswdEntry {
  readonly name: string
  readonly uid: number
  readonly gid: number
  readonly home: string
}

/** A group. */
export interface GroupEntry {
  readonly name: string
  readonly gid: number
  readonly members: readonly string[]
}

/** Largest uid or gid that OCI runtimes take. */
export const ID_MAX = 2 ** 31 - 1

/** The users of a `passwd`. */
export function parsePasswd(text: string): PasswdEntry[] {
  return rows(text).flatMap(([name = '', , uidText = '', gidText = '', , home = '']) => {
    const uid = parseId(uidText)
    const gid = parseId(gidText)
    if (uid === undefined || gid === undefined) return []
    return [{ name, uid, gid, home: home === '' ? '/' : home }]
  })
}

/** The groups of a `group`. */
export function parseGroups(text: string): GroupEntry[] {
  return rows(text).flatMap(([name = '', , gidText = '', members = '']) => {
    const gid = parseId(gidText)
    return gid === undefined ? [] : [{ name, gid, members: members.split(',') }]
  })
}

/** A uid or gid, or undefined. */
export function parseId(text: string): number | undefined {
  if (!/^\d{1,10}$/.test(text)) return undefined
  const id = Number(text)
  return id <= ID_MAX ? id : undefined
}

function rows(text: string): string[][] {
  return text
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((line) => line.split(':'))
}
