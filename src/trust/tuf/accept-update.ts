/** The checks that a manager makes before it proposes new metadata. */
// The package's Updater wraps this class in downloads and a cache directory, which are not needed.
import { TrustedMetadataStore } from 'tuf-js/dist/store.js'
import { SwarmError } from '../../base/errors.ts'
import { nameList, truncate } from '../../base/wording.ts'
import {
  REPOSITORY_BYTES_MAX,
  TRUST_REPOSITORY_ID,
  assertSuccessor,
  repositoryBytes,
  updateRefusal,
  type RepositoryFiles,
} from '../../store/tables/trust.ts'
import { putAction, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { ENTRIES_MAX, missingChanges, newRevocations } from './catalogue-changes.ts'
import { displayName, shortDigest } from './image-paths.ts'
import {
  VERSION_STEP_MAX,
  expiryProblem,
  explainFailure,
  isSignerTrusted,
  readRepository,
  verifyRepository,
  type Repository,
} from './repository.ts'

/** Changes that an audit event lists. The rest are counted. */
const LISTED_CHANGES_MAX = 8

/**
 * Returns the action that makes `files` the swarm's repository.
 * @param nowMs undefined for a restore, which accepts expired metadata
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION, RESOURCE_EXHAUSTED
 */
export function acceptUpdate(
  store: Pick<StoreView, 'get'>,
  files: RepositoryFiles,
  nowMs: number | undefined,
): Action {
  assertWithin(repositoryBytes(files), REPOSITORY_BYTES_MAX, 'bytes')
  const next = verifyRepository(files)
  assertWithin(next.catalogue.entries.size, ENTRIES_MAX, 'signed tags')
  const current = readRepository(store)
  if (current !== undefined) assertNothingLost(current, next)
  if (nowMs !== undefined) {
    const problem = expiryProblem(next, nowMs)
    if (problem !== undefined) throw new SwarmError('FAILED_PRECONDITION', problem)
    explainFailure(() => runClientWorkflow(files))
  }
  const { version, expires, root } = next
  const changes = describeChanges(current, next)
  const rootExpires = root.signed.expires
  const object = { id: TRUST_REPOSITORY_ID, files, version, rootExpires, expires, changes }
  return putAction('trust', object, store.get('trust', TRUST_REPOSITORY_ID))
}

function assertWithin(amount: number, limit: number, unit: string): void {
  if (amount <= limit) return
  const message =
    `trust repository: ${amount} ${unit} exceed the limit of ${limit}; ` +
    'remove old tags with skein trust rm'
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

/** A higher version is not enough, because it may come from a swarm that missed some changes. */
function assertNothingLost(current: Repository, next: Repository): void {
  assertSuccessor(current, next)
  if (next.version - current.version > VERSION_STEP_MAX) {
    throw updateRefusal(`version ${next.version} is too far ahead of ${current.version}`)
  }
  const advice = 'to merge the two copies, run skein trust publish'
  const forgotten = newRevocations(next.catalogue, current.catalogue)
  if (forgotten.length > 0) {
    const digests = nameList(forgotten.map(shortDigest))
    throw updateRefusal(`the metadata lacks the revocation of ${digests}; ${advice}`)
  }
  // The holders of the root keys may discard what a removed key has signed.
  if (!isSignerTrusted(current, next.root)) return
  const lost = missingChanges(next.catalogue, current.catalogue)
  if (lost.length === 0) return
  const names = nameList(lost.map(displayName))
  throw updateRefusal(`the metadata lacks the swarm's changes to ${names}; ${advice}`)
}

/** Checks the files as tuf-js's client does, which includes their expiry by the system clock. */
function runClientWorkflow({ roots, timestamp, snapshot, targets }: RepositoryFiles): void {
  const [first = '', ...later] = roots
  const client = new TrustedMetadataStore(Buffer.from(first))
  for (const root of later) client.updateRoot(Buffer.from(root))
  client.updateTimestamp(Buffer.from(timestamp))
  client.updateSnapshot(Buffer.from(snapshot))
  client.updateDelegatedTargets(Buffer.from(targets), 'targets', 'root')
}

function describeChanges(current: Repository | undefined, next: Repository): string[] {
  const { entries, revoked } = next.catalogue
  const before = current?.catalogue
  const rootVersion = next.root.signed.version
  const changes = [
    ...(rootVersion === current?.root.signed.version ? [] : [`root version ${rootVersion}`]),
    ...[...revoked.keys()]
      .filter((digest) => before?.revoked.has(digest) !== true)
      .map((digest) => `revoked ${shortDigest(digest)}`),
    ...[...entries]
      .filter(([path, { digest }]) => before?.entries.get(path)?.digest !== digest)
      .map(([path, { digest }]) => `signed ${displayName(path)}@${shortDigest(digest)}`),
    ...[...(before?.entries.keys() ?? [])]
      .filter((path) => !entries.has(path))
      .map((path) => `removed ${displayName(path)}`),
  ].map((change) => truncate(change, 120))
  if (changes.length === 0) return ['renewed']
  const unlisted = changes.length - LISTED_CHANGES_MAX
  return unlisted > 0 ? [...changes.slice(0, LISTED_CHANGES_MAX), `${unlisted} more`] : changes
}
