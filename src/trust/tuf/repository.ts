/**
 * Verifies a TUF repository without a clock, so that a node can do it whatever time it thinks it
 * is. The steps are those of the TUF specification's client workflow (§5.3 to §5.6), except that
 * expiry is left to the caller.
 */
import { Metadata, MetadataKind, type Root, type Targets } from '@tufjs/models'
import { SwarmError, errorText } from '../../base/errors.ts'
import { TRUST_REPOSITORY_ID, type RepositoryFiles } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import { readCatalogue, type Catalogue } from './catalogue.ts'

/** Keeps a stolen signing key from using up the version numbers (a fast-forward attack). */
export const VERSION_STEP_MAX = 1_000_000

/** A repository whose signatures have been verified. */
export interface Repository {
  readonly files: RepositoryFiles
  /** The newest root. */
  readonly root: Metadata<Root>
  readonly version: number
  /** When the first of the timestamp, snapshot and targets expires. */
  readonly expires: string
  readonly catalogue: Catalogue
}

/** Stored objects never change, so each version is verified only once. */
const verified = new WeakMap<RepositoryFiles, Repository>()

/** Returns the swarm's repository, if it has one. @throws as {@link verifyRepository} */
export function readRepository(store: Pick<StoreView, 'get'>): Repository | undefined {
  const stored = store.get('trust', TRUST_REPOSITORY_ID)
  if (stored === undefined) return undefined
  const { files, version } = stored
  const repository = verified.get(files) ?? verifyRepository(files)
  verified.set(files, repository)
  // The store only compares its own copy of the version, which is not signed.
  if (repository.version === version) return repository
  const message = `trust repository: version ${repository.version} is stored as version ${version}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

/** Verifies the files, starting from their first root. @throws INVALID_ARGUMENT */
export function verifyRepository(files: RepositoryFiles): Repository {
  const root = verifyRoots(files.roots)
  return explainFailure(() => {
    const timestamp = Metadata.fromJSON(MetadataKind.Timestamp, JSON.parse(files.timestamp))
    root.verifyDelegate('timestamp', timestamp)
    const snapshot = Metadata.fromJSON(MetadataKind.Snapshot, JSON.parse(files.snapshot))
    root.verifyDelegate('snapshot', snapshot)
    const targets = parseTargets(files.targets)
    root.verifyDelegate('targets', targets)

    const { snapshotMeta, version } = timestamp.signed
    const targetsMeta = snapshot.signed.meta['targets.json']
    const parts = [snapshotMeta, snapshot.signed, targetsMeta, targets.signed]
    if (!Number.isSafeInteger(version) || parts.some((part) => part?.version !== version)) {
      throw new Error('timestamp, snapshot and targets have different versions')
    }
    snapshotMeta.verify(Buffer.from(files.snapshot))
    targetsMeta?.verify(Buffer.from(files.targets))

    const times = [timestamp, snapshot, targets].map(({ signed }) => Date.parse(signed.expires))
    const expires = timeText(Math.min(...times))
    return { files, root, version, expires, catalogue: readCatalogue(targets.signed) }
  })
}

/**
 * Checks that each root is signed by enough of its own keys and of its predecessor's, and returns
 * the last one. @throws INVALID_ARGUMENT
 */
export function verifyRoots(roots: readonly string[]): Metadata<Root> {
  return explainFailure(() => {
    let trusted: Metadata<Root> | undefined
    for (const root of roots.map(parseRoot)) {
      if (trusted !== undefined && root.signed.version !== trusted.signed.version + 1) {
        throw new Error(`root version ${trusted.signed.version + 1} is missing`)
      }
      trusted?.verifyDelegate('root', root)
      root.verifyDelegate('root', root)
      trusted = root
    }
    if (trusted === undefined) throw new Error('there is no root')
    return trusted
  })
}

export function parseRoot(text: string): Metadata<Root> {
  return Metadata.fromJSON(MetadataKind.Root, JSON.parse(text))
}

function parseTargets(text: string): Metadata<Targets> {
  const json = JSON.parse(text) as { signed: ReturnType<Targets['toJSON']> }
  const metadata = Metadata.fromJSON(MetadataKind.Targets, json)
  // To check a signature, the library would rebuild this JSON, which takes quadratic time.
  metadata.signed.toJSON = () => json.signed
  return metadata
}

/** Whether `root` still accepts the key that signed the repository's targets. */
export function isSignerTrusted({ files }: Repository, root: Metadata<Root>): boolean {
  try {
    root.verifyDelegate('targets', parseTargets(files.targets))
    return true
  } catch {
    // The library does not export its error classes, and the targets are known to be well formed.
    return false
  }
}

/** Says what has expired at `nowMs` and how to renew it, or returns undefined. */
export function expiryProblem({ root, expires }: Repository, nowMs: number): string | undefined {
  if (root.signed.isExpired(new Date(nowMs))) {
    const fix = 'skein trust rotate --root-expires 10y'
    return `the trust repository's root expired at ${root.signed.expires}; renew it: ${fix}`
  }
  if (nowMs < Date.parse(expires)) return undefined
  return `the trust repository expired at ${expires}; renew it: skein trust renew`
}

/** Formats a time as TUF requires: in UTC and without fractions of a second. */
export function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z')
}

/** Converts the libraries' errors, which have no codes. @throws INVALID_ARGUMENT */
export function explainFailure<T>(verify: () => T): T {
  try {
    return verify()
  } catch (cause) {
    const message = `trust repository: the metadata fails verification: ${errorText(cause)}`
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}
