/**
 * Resolves the user of a container's process: Docker's user strings (`uid`, `name`, `uid:gid`,
 * `name:group`) against the image's own `/etc/passwd` and `/etc/group`. A number is always an id:
 * an image could name its root `1234`.
 */
import { SwarmError } from '../../base/errors.ts'
import { ID_MAX, parseGroups, parseId, parsePasswd } from '../../formats/user-database.ts'
import type { GroupEntry, PasswdEntry } from '../../formats/user-database.ts'

/** A resolved user. */
export interface ContainerUser {
  readonly uid: number
  readonly gid: number
  /** Begins with `gid`: a process that sets its groups anew keeps that one. */
  readonly additionalGids: readonly number[]
  readonly home: string
}

/** Texts of the image's databases and what is looked up in them. */
interface UserQuery {
  /** As in the image or spec; empty = root. */
  readonly user: string
  /** Extra groups, names or numbers. */
  readonly groups: readonly string[]
  readonly passwd: string
  readonly group: string
}

/** Resolves a user. @throws INVALID_ARGUMENT in Docker's words for a name that the image lacks */
export function resolveUser(query: UserQuery): ContainerUser {
  const separator = query.user.indexOf(':')
  const userPart = separator < 0 ? query.user : query.user.slice(0, separator)
  const groupPart = separator < 0 ? '' : query.user.slice(separator + 1)
  const groups = parseGroups(query.group)
  const entry = findUser(userPart === '' ? '0' : userPart, parsePasswd(query.passwd))
  const gid = groupPart === '' ? entry.gid : findGroup(groupPart, groups)
  const named = entry.name === '' || groupPart !== '' ? [] : memberships(entry.name, groups)
  const extra = query.groups.map((name) => findGroup(name, groups))
  const additionalGids = [...new Set([gid, ...named, ...extra])]
  return { uid: entry.uid, gid, additionalGids, home: entry.home }
}

function findUser(name: string, entries: readonly PasswdEntry[]): PasswdEntry {
  if (isNumber(name)) {
    const uid = idOf('user', name)
    return entries.find((entry) => entry.uid === uid) ?? rootlessEntry(uid)
  }
  const entry = entries.find((each) => each.name === name)
  if (entry !== undefined) return entry
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `unable to find user ${name}: no matching entries in passwd file`,
  )
}

function rootlessEntry(uid: number): PasswdEntry {
  return { name: '', uid, gid: 0, home: uid === 0 ? '/root' : '/' }
}

function findGroup(name: string, entries: readonly GroupEntry[]): number {
  if (isNumber(name)) return idOf('group', name)
  const entry = entries.find((each) => each.name === name)
  if (entry !== undefined) return entry.gid
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `unable to find group ${name}: no matching entries in group file`,
  )
}

function memberships(name: string, entries: readonly GroupEntry[]): number[] {
  return entries.filter((entry) => entry.members.includes(name)).map((entry) => entry.gid)
}

function isNumber(text: string): boolean {
  return /^\d+$/.test(text)
}

function idOf(kind: 'user' | 'group', text: string): number {
  const id = parseId(text)
  if (id !== undefined) return id
  throw new SwarmError('INVALID_ARGUMENT', `${kind} ${text}: ids must be between 0 and ${ID_MAX}`)
}
