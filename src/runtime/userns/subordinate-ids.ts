/** Finds the host IDs that remapped containers use. Source: subuid(5), user_namespaces(7). */
import { join } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { parseGroups, parsePasswd } from '../../formats/user-database.ts'
import { idCount, type IdMapping, type IdRange } from '../shared/id-mapping.ts'

/** The user that `default` stands for, as in dockerd. */
const DEFAULT_USER = 'dockremap'

/** Images commonly use IDs up to that of `nobody`, 65534. */
const ID_COUNT_MIN = 65_536

/** The highest valid ID. The next one, 2^32-1, means "no ID". */
export const HOST_ID_MAX = 2 ** 32 - 2

/**
 * Used if the default user has no range. It lies above the IDs that useradd and systemd allocate,
 * and below 2^31, which some programs cannot handle.
 */
const FALLBACK_RANGE: IdRange = { containerID: 0, hostID: 0x70_00_00_00, size: ID_COUNT_MIN }

interface Allocation {
  /** A name or a numeric ID. */
  readonly owner: string
  readonly hostID: number
  readonly size: number
}

interface Account {
  readonly name: string
  readonly id: number
}

/**
 * Returns the mapping for a value of `--userns-remap`: `default` or `USER[:GROUP]`.
 * @throws INVALID_ARGUMENT
 */
export async function findIdMapping(setting: string, etc = '/etc'): Promise<IdMapping> {
  const read = async (name: string): Promise<string> => (await readTextFile(join(etc, name))) ?? ''
  const users = parsePasswd(await read('passwd')).map(({ name, uid }) => ({ name, id: uid }))
  const groups = parseGroups(await read('group')).map(({ name, gid }) => ({ name, id: gid }))
  const isDefault = setting === 'default'
  const [user = '', group] = (isDefault ? DEFAULT_USER : setting).split(':')
  const userNames = aliasesOf(user, users)
  const find = async (file: string, names: readonly string[]): Promise<IdRange[]> => {
    const all = parseAllocations(await read(file))
    const ranges = toRanges(all.filter(({ owner }) => names.includes(owner)))
    const isFree = !all.some((other) => overlaps(other, FALLBACK_RANGE))
    if (ranges.length === 0 && isDefault && isFree) return [FALLBACK_RANGE]
    const problem = rangeProblem(ranges, names[0] ?? '')
    if (problem === undefined) return ranges
    throw invalidArgument(`--userns-remap ${setting}: ${join(etc, file)} ${problem}`)
  }
  return {
    uids: await find('subuid', userNames),
    gids: await find('subgid', group === undefined ? userNames : aliasesOf(group, groups)),
  }
}

/** Returns an account's name and ID, since the files may use either. */
function aliasesOf(text: string, accounts: readonly Account[]): string[] {
  const account = accounts.find(({ name, id }) => name === text || String(id) === text)
  return account === undefined ? [text] : [account.name, String(account.id)]
}

function parseAllocations(text: string): Allocation[] {
  return text.split('\n').flatMap((line) => {
    const [, owner, first, size] = /^([^#:\s]+)\s*:\s*(\d+)\s*:\s*(\d+)$/.exec(line.trim()) ?? []
    if (owner === undefined || Number(size) === 0) return []
    return [{ owner, hostID: Number(first), size: Number(size) }]
  })
}

/** Joins the allocations in ascending order. IDs that are listed twice are used once. */
function toRanges(allocations: readonly Allocation[]): IdRange[] {
  const ranges: IdRange[] = []
  let previousEnd = 0
  for (const allocation of allocations.toSorted((a, b) => a.hostID - b.hostID)) {
    const hostID = Math.max(allocation.hostID, previousEnd)
    const size = allocation.hostID + allocation.size - hostID
    if (size <= 0) continue
    ranges.push({ containerID: idCount(ranges), hostID, size })
    previousEnd = hostID + size
  }
  return ranges
}

function overlaps(a: Omit<Allocation, 'owner'>, b: Omit<Allocation, 'owner'>): boolean {
  return a.hostID < b.hostID + b.size && b.hostID < a.hostID + a.size
}

function rangeProblem(ranges: readonly IdRange[], name: string): string | undefined {
  if (ranges.length === 0) {
    return `has no range for "${name}"; add a line "${name}:FIRST:${ID_COUNT_MIN}" with unused IDs`
  }
  if (ranges.some(({ hostID, size }) => hostID === 0 || hostID + size > HOST_ID_MAX)) {
    return `has an invalid range for "${name}"; use IDs between 1 and ${HOST_ID_MAX - 1}`
  }
  const count = idCount(ranges)
  if (count >= ID_COUNT_MIN) return undefined
  return `gives "${name}" only ${count} IDs; containers need at least ${ID_COUNT_MIN}`
}
