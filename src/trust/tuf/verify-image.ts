/** Looks up an image in the swarm's trust repository, using nothing but the local replica. */
import { isSwarmError } from '../../base/errors.ts'
import type { StoreView } from '../../store/view.ts'
import type { Verdict } from '../verdict.ts'
import type { Catalogue, Entry } from './catalogue.ts'
import { isBundlePruned } from './catalogue-changes.ts'
import { displayName, imagePath, isTagOf, shortDigest } from './image-paths.ts'
import { expiryProblem, readRepository, type Repository } from './repository.ts'

export interface ImageToVerify {
  /** The canonical name from `parseReference`, such as `docker.io/library/web`. */
  readonly name: string
  /** If undefined, a signature for any tag of the name is enough. */
  readonly tag?: string | undefined
  /** The digest that the tag refers to. For a multi-platform image, that of its index. */
  readonly digest: string
}

export interface VerifyOptions {
  /** The wall time at which the metadata must still be valid. If undefined, expiry is ignored. */
  readonly nowMs?: number | undefined
  /** Whether to accept a digest that a newer signature of the same tag has replaced. */
  readonly acceptsSuperseded: boolean
}

/** The reasons do not repeat the image's name, so that they can follow `image web:1: `. */
export function verifyImage(
  store: Pick<StoreView, 'get' | 'list'>,
  image: ImageToVerify,
  options: VerifyOptions,
): Verdict {
  let repository: Repository | undefined
  try {
    repository = readRepository(store)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    // Without valid metadata, there is no way to tell whether the image is revoked.
    return { kind: 'refused', reason: error.message }
  }
  if (repository === undefined) {
    return { kind: 'unsigned', reason: 'the swarm has no trust repository' }
  }
  const reason =
    revocationReason(repository.catalogue, image.digest) ??
    (options.nowMs === undefined ? undefined : expiryProblem(repository, options.nowMs))
  if (reason !== undefined) return { kind: 'refused', reason }
  // A site can learn that a tag has moved before it receives the bundle with the new image.
  const isBundled = store.list('bundles').some(({ images }) => images.includes(image.digest))
  const verdict = findSignature(repository, image, {
    acceptsSuperseded: options.acceptsSuperseded || isBundled,
  })
  return verdict.kind === 'unsigned' && isInOutdatedBundle(store, repository.catalogue, image)
    ? { kind: 'signed', signer: 'the bundle that is applied' }
    : verdict
}

/**
 * A site whose updates keep failing still receives their metadata, from which `bundle create`
 * eventually removes the tags that the site runs.
 */
function isInOutdatedBundle(
  store: Pick<StoreView, 'list'>,
  catalogue: Catalogue,
  image: ImageToVerify,
): boolean {
  const applied = store.list('bundles').flatMap((bundle) => [bundle, bundle.previous ?? bundle])
  const isOutdated = applied.some(
    (bundle) =>
      bundle.images.includes(image.digest) &&
      !catalogue.revoked.has(bundle.digest) &&
      isBundlePruned(catalogue, bundle),
  )
  return isOutdated && [...catalogue.removed.keys()].some((path) => isTagOf(path, image.name))
}

/**
 * Returns the digest that a tag (by default `latest`) was last signed for. It may be revoked.
 * @throws INVALID_ARGUMENT if the stored metadata fails verification
 */
export function signedDigest(
  store: Pick<StoreView, 'get'>,
  { name, tag = 'latest' }: Omit<ImageToVerify, 'digest'>,
): string | undefined {
  return readRepository(store)?.catalogue.entries.get(imagePath({ name, tag }))?.digest
}

export function revocationReason(catalogue: Catalogue, digest: string): string | undefined {
  const revocation = catalogue.revoked.get(digest)
  if (revocation === undefined) return undefined
  const { revokedAt, reason } = revocation
  const text = `digest ${shortDigest(digest)} was revoked on ${revokedAt.slice(0, 10)}`
  return reason === '' ? text : `${text} (${reason})`
}

function findSignature(
  repository: Repository,
  image: ImageToVerify,
  { acceptsSuperseded }: VerifyOptions,
): Verdict {
  const { digest } = image
  const candidates = entriesFor(repository, image)
  const signed: Verdict = { kind: 'signed', signer: 'the trust repository' }
  if (candidates.some(([, entry]) => entry.digest === digest)) return signed
  const successor = candidates.find(([, entry]) => entry.superseded.includes(digest))
  if (successor !== undefined) {
    if (acceptsSuperseded) return signed
    const [path, entry] = successor
    const reason =
      `digest ${shortDigest(digest)} is superseded, because ${displayName(path)} has since been ` +
      `signed for ${shortDigest(entry.digest)}; an older version cannot be replayed`
    return { kind: 'refused', reason }
  }
  const expected = image.tag === undefined ? undefined : candidates[0]?.[1].digest
  const reason =
    expected === undefined
      ? 'it is not signed in the trust repository'
      : `digest ${shortDigest(digest)} does not match the signed digest ${shortDigest(expected)}`
  return { kind: 'unsigned', reason }
}

function entriesFor(
  { catalogue: { entries } }: Repository,
  { name, tag }: ImageToVerify,
): (readonly [string, Entry])[] {
  if (tag === undefined) return [...entries].filter(([path]) => isTagOf(path, name))
  const path = imagePath({ name, tag })
  const entry = entries.get(path)
  return entry === undefined ? [] : [[path, entry]]
}
