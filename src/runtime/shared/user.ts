/**
 * Resolves Docker's user strings (`uid`, `name`, `uid:gid`, `name:group`) against the image's own
 * `/etc/passwd` and `/etc/group`. A number is always treated as an ID, because an image could name
 * its root user `1234`.
 */
import { invalidArgument } from '../../base/errors.ts'
import { ID_MAX, parseGroups, parseId, parsePasswd } from '../../formats/user-database.ts'
import type { GroupEntry, PasswdEntry } from '../../formats/user-database.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'

export interface ContainerUser {
  readonly uid: number
  readonly gid: number
  /** Starts with `gid`, so that a process that resets its groups keeps its primary group. */
  readonly additionalGids: readonly number[]
  readonly home: string
}

/** The contents of an image's passwd and group files. */
interface UserFiles {
  readonly passwd: string
  readonly group: string
}

/** The user to look up. */
interface UserQuery extends UserFiles {
  /** The user string from the image or spec. Empty means root. */
  readonly user: string
  /** Additional groups, by name or number. */
  readonly groups: readonly string[]
  /** The home of a numeric user that the image does not list. By default, root has `/root`. */
  readonly defaultHome?: string
}

export async function readUserFiles(root: string): Promise<UserFiles> {
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  return { passwd, group }
}

/** @throws INVALID_ARGUMENT, with Docker's message, if the image has no such user or group */
export function resolveUser(query: UserQuery): ContainerUser {
  const separator = query.user.indexOf(':')
  const userPart = separator < 0 ? query.user : query.user.slice(0, separator)
  const groupPart = separator < 0 ? '' : query.user.slice(separator + 1)
  const groups = parseGroups(query.group)
  const entry = findUser(userPart === '' ? '0' : userPart, parsePasswd(query.passwd))
  const gid = groupPart === '' ? entry.gid : findGroup(groupPart, groups)
  const membershipGids =
    entry.name === '' || groupPart !== '' ? [] : memberships(entry.name, groups)
  const extraGids = query.groups.map((name) => findGroup(name, groups))
  const additionalGids = [...new Set([gid, ...membershipGids, ...extraGids])]
  const home = entry.name === '' ? (query.defaultHome ?? entry.home) : entry.home
  return { uid: entry.uid, gid, additionalGids, home }
}

function findUser(name: string, entries: readonly PasswdEntry[]): PasswdEntry {
  if (isNumber(name)) {
    const uid = parseNumericId('user', name)
    return entries.find((entry) => entry.uid === uid) ?? defaultEntry(uid)
  }
  const entry = entries.find((candidate) => candidate.name === name)
  if (entry !== undefined) return entry
  throw invalidArgument(`unable to find user ${name}: no matching entries in passwd file`)
}

function defaultEntry(uid: number): PasswdEntry {
  return { name: '', uid, gid: 0, home: uid === 0 ? '/root' : '/' }
}

function findGroup(name: string, entries: readonly GroupEntry[]): number {
  if (isNumber(name)) return parseNumericId('group', name)
  const entry = entries.find((candidate) => candidate.name === name)
  if (entry !== undefined) return entry.gid
  throw invalidArgument(`unable to find group ${name}: no matching entries in group file`)
}

function memberships(name: string, entries: readonly GroupEntry[]): number[] {
  return entries.filter((entry) => entry.members.includes(name)).map((entry) => entry.gid)
}

function isNumber(text: string): boolean {
  return /^\d+$/.test(text)
}

function parseNumericId(kind: 'user' | 'group', text: string): number {
  const id = parseId(text)
  if (id !== undefined) return id
  throw invalidArgument(`${kind} ${text}: ids must be between 0 and ${ID_MAX}`)
}
