/**
 * Checks a repository's structure, and reads a random sample of its data.
 *
 * It runs without a lock, because that of `restic check` would hold up every backup, and a
 * power cut would leave it behind. A prune can therefore make a check fail, and so can the network,
 * so damage is reported only once a second look has confirmed it.
 */
import { SwarmError } from '../../base/errors.ts'
import type { CheckResult } from './check-reports.ts'
import type { Repository } from './repository.ts'
import type { Restic } from './restic-commands.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** The limit for each run of `restic check`. */
const CHECK_TIMEOUT_MS = 3_600_000
/** restic 0.14 retries each missing file for a minute, so a run ends after this many retries. */
const RETRIES_MAX = 8
/** At most this many of the pack files that restic complains about are read a second time. */
const PACKS_MAX = 3

/** restic's own words are not passed on, because they include the names of a volume's files. */
const DAMAGE: readonly (readonly [RegExp, string])[] = [
  [/^pack \w+: does not exist|not found in (?:index|repository)/m, 'some of its data is missing'],
  [/unexpected file size/, 'a data file has the wrong size'],
  [/<index\/\w+>\)?: invalid data returned/, 'an index file is corrupt'],
  [/<snapshot\/\w+>\)?: invalid data returned/, 'a snapshot file is corrupt'],
  [/ciphertext verification failed|invalid data returned/, 'some of its data is corrupt'],
]

export interface CheckRequest {
  /** restic rounds this to a number of pack files, and reads at least one. */
  readonly sampleMebibytes: number
  /** Whether the indexes and trees in the node's cache are trusted, to save traffic. */
  readonly usesCache: boolean
  /** The pack files that the previous check found damaged. */
  readonly packs: readonly string[]
  /** A directory for a temporary cache. It is deleted. */
  readonly scratch: string
}

type Damage = Pick<CheckResult, 'damage' | 'packs'>

/** @throws RUNTIME_FAILED, TIMED_OUT, NOT_FOUND or ABORTED if the check has no result */
export async function checkRepository(
  repository: Repository,
  request: CheckRequest,
): Promise<Omit<CheckResult, 'checkedMs'>> {
  const snapshots = await repository.snapshots()
  if (snapshots === undefined) throw new SwarmError('NOT_FOUND', 'the repository does not exist')
  const subject = { repositoryId: await repository.id(), sequence: snapshots.at(-1)?.sequence ?? 0 }
  const { restic } = repository
  const damage = (await rereadPacks(restic, request.packs)) ?? (await findDamage(restic, request))
  return { ...subject, ...damage }
}

async function findDamage(restic: Restic, request: CheckRequest): Promise<Damage | undefined> {
  const { scratch, usesCache, sampleMebibytes } = request
  const clear = (): Promise<void> => removeTree(scratch)
  await using cleanUp = new AsyncDisposableStack()
  cleanUp.defer(clear)
  const check = async (flags: readonly string[], isCached: boolean) => {
    await clear()
    const limits = { timeoutMs: CHECK_TIMEOUT_MS, retriesMax: RETRIES_MAX }
    const options = { ...limits, ...(!isCached && { cacheDirectory: scratch }) }
    return await restic.run(['check', '--quiet', '--no-lock', '--with-cache', ...flags], options)
  }
  const first = await check([`--read-data-subset=${sampleMebibytes}M`], usesCache)
  if (first.isOk) return undefined
  const named = first.errors.match(/(?<=^pack |Pack ID does not match, want )[\da-f]{64}/gm) ?? []
  const corruption = await rereadPacks(restic, named)
  if (corruption !== undefined) return corruption
  if (damageIn(first.errors) === undefined) throw restic.failure(first)
  const indexes = await restic.list('index')
  const second = await check([], false)
  const damage = damageIn(second.errors)
  if (!second.isOk && damage === undefined) throw restic.failure(second)
  // A prune removes index files before it removes any data that they list.
  const remaining = new Set(await restic.list('index'))
  if (!second.isOk && indexes.every((id) => remaining.has(id))) return { damage }
  throw new SwarmError('ABORTED', 'restic found errors that a second check did not confirm')
}

function damageIn(errors: string): string | undefined {
  return DAMAGE.find(([pattern]) => pattern.test(errors))?.[1]
}

/** A pack file is named after its digest, so a mismatch is damage even during a prune. */
async function rereadPacks(restic: Restic, ids: readonly string[]): Promise<Damage | undefined> {
  if (ids.length === 0) return undefined
  const existing = new Set(await restic.list('packs'))
  const packs = [...new Set(ids)].filter((id) => existing.has(id)).slice(0, PACKS_MAX)
  for (const [position, id] of packs.entries()) {
    const options = { timeoutMs: CHECK_TIMEOUT_MS, discardsOutput: true }
    const result = await restic.run(['cat', 'pack', '--no-lock', '--no-cache', id], options)
    if (/hash of data does not match|invalid data returned/.test(result.errors))
      return { damage: `the data file ${id} is corrupt`, packs: packs.slice(position) }
    if (!result.isOk) throw restic.failure(result)
  }
  return undefined
}
