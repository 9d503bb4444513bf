/**
 * A manager's check of a bundle. The path `bundles/NAME` is signed for the digest of the bundle's
 * manifest. The bundle carries a copy of the repository, which replaces the swarm's if it is a
 * valid successor. Either way, only the swarm's repository can vouch for the bundle.
 */
import { createHash } from 'node:crypto'
import * as z from 'zod'
import { SwarmError, catching, ignoreCode } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import { bundleId, type AppliedBundle, type BundleRecord } from '../../store/tables/bundles.ts'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import { putAction, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { acceptUpdate } from './accept-update.ts'
import { DIGEST_PATTERN, type Catalogue } from './catalogue.ts'
import { bundlePath, isBundleSigned, missingChanges, newRevocations } from './catalogue-changes.ts'
import { displayName, shortDigest } from './image-paths.ts'
import { isSignerTrusted, readRepository, timeText, verifyRepository } from './repository.ts'
import type { Repository } from './repository.ts'
import { extendRoots } from './root-chain.ts'
import { revocationReason } from './verify-image.ts'

/** A clock that is behind a bundle's date by more than this is wrong, whatever its time zone. */
const CLOCK_SKEW_MS = 24 * 3_600_000

/** The fields of a manifest that a manager checks. */
export const bundleHeaderSchema = z.object({
  name: z.string().regex(/^[A-Za-z0-9][\w.-]{0,62}$/),
  /** The version of the repository that signed the bundle. It orders bundles without a clock. */
  version: z.int().positive(),
  createdAt: z.iso.datetime(),
  expiresAt: z.iso.datetime(),
  content: z.object({
    images: z.array(z.object({ reference: z.string(), digest: z.string().regex(DIGEST_PATTERN) })),
  }),
})

type Header = z.output<typeof bundleHeaderSchema> & { readonly digest: string }

export interface BundleOffer {
  /** The manifest, exactly as it was signed. */
  readonly manifest: string
  readonly files: RepositoryFiles
  /** The root that the operator trusts, for a swarm that has no repository yet. */
  readonly root: string | undefined
  readonly allowsOlder: boolean
  /** Whether the bundle's stack has yet to be deployed. */
  readonly isIncomplete?: boolean
  /** Whether an incomplete record gets the field `previous`. */
  readonly keepsPrevious?: boolean
}

export interface BundleAcceptance {
  /** Empty if the bundle's record is up to date, and it brings no newer metadata. */
  readonly actions: readonly Action[]
  readonly applied: AppliedBundle | undefined
  /** The swarm's repository after the actions. */
  readonly repository: Repository
  readonly warnings: readonly string[]
}

export function manifestDigest(manifest: string): string {
  return `sha256:${createHash('sha256').update(manifest).digest('hex')}`
}

/** @throws FAILED_PRECONDITION, INVALID_ARGUMENT */
export function acceptBundle(
  store: Pick<StoreView, 'get'>,
  offer: BundleOffer,
  nowMs: number,
): BundleAcceptance {
  const bundle = readHeader(offer.manifest)
  const current = readRepository(store)
  const { repository, warnings } = chooseRepository(bundle, offer, current)
  assertNotRevoked(bundle, repository.catalogue)
  const applied = store.get('bundles', bundleId(bundle.name))
  const isNew = applied?.digest !== bundle.digest
  if (isNew && applied !== undefined && !offer.allowsOlder) assertNewer(bundle, applied)
  if (isNew || repository !== current) assertNotExpired(bundle, repository, nowMs)
  const { isIncomplete = false } = offer
  const isRecorded = !isNew && isIncomplete === (applied.isIncomplete === true)
  const actions = [
    ...(repository === current ? [] : [acceptUpdate(store, repository.files, nowMs)]),
    ...(isRecorded ? [] : [recordAction(bundle, applied, offer)]),
  ]
  return { actions, applied, repository, warnings: [...warnings, ...clockWarnings(bundle, nowMs)] }
}

function readHeader(manifest: string): Header {
  try {
    return { ...bundleHeaderSchema.parse(JSON.parse(manifest)), digest: manifestDigest(manifest) }
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'bundle: the manifest is invalid', { cause })
  }
}

/** Returns the repository that the swarm will have. It is signed for the bundle. */
function chooseRepository(
  bundle: Header,
  offer: BundleOffer,
  current: Repository | undefined,
): Pick<BundleAcceptance, 'repository' | 'warnings'> {
  if (!isBundleSigned(verifyRepository(offer.files).catalogue, bundle)) {
    throw bundleError(bundle, 'does not match its signature, so it was changed after it was signed')
  }
  const offered = verifyAgainst(trustedRoots(bundle, offer, current), offer.files)
  if (current === undefined) {
    if (offered !== undefined) return { repository: offered, warnings: [] }
    throw bundleError(bundle, 'is not signed with a key that the given root trusts')
  }
  const isNewer = offered !== undefined && offered.version > current.version
  const conflicts = offered === undefined ? [] : conflictsBetween(current, offered)
  if (isNewer && conflicts.length === 0) return { repository: offered, warnings: [] }
  if (isBundleSigned(current.catalogue, bundle)) {
    const warning = `The bundle's trust metadata is not used, because it ${divergence(conflicts)}.`
    return { repository: current, warnings: isNewer ? [warning] : [] }
  }
  if (offered === undefined) {
    throw bundleError(bundle, "is not signed with a key that this swarm's root trusts")
  }
  if (isNewer || !hasLaterChange(current.catalogue, bundle))
    throw bundleError(bundle, divergence(conflicts))
  throw bundleError(bundle, "is not signed in the swarm's trust repository; use a newer bundle")
}

function divergence(conflicts: readonly string[]): string {
  return (
    "was signed from a copy of the trust repository that lacks the swarm's changes" +
    `${conflicts.length > 0 ? ` (${nameList(conflicts)})` : ''}. Run skein trust export DIR ` +
    'here, and create the bundle again with --merge DIR'
  )
}

/** Whether the bundle's name has since been removed, or signed again. */
function hasLaterChange({ entries, removed }: Catalogue, { name, version }: Header): boolean {
  const path = bundlePath(name)
  return Math.max(removed.get(path) ?? 0, entries.get(path)?.serial ?? 0) > version
}

/** The bundle's own roots are never a starting point, because anyone can make a root. */
function trustedRoots(
  bundle: Header,
  { root }: BundleOffer,
  current: Repository | undefined,
): readonly string[] {
  if (current === undefined) {
    if (root !== undefined) return [root]
    throw bundleError(
      bundle,
      'cannot be verified, because the swarm has no trust repository. Get root.json from the ' +
        "bundle's signer, and add: --root root.json",
    )
  }
  const { roots } = current.files
  if (root === undefined || isSameChain(roots, root)) return roots
  throw bundleError(bundle, 'was not applied, because the swarm already trusts a different root')
}

/** Whether `root` is one of `roots`, or their successor. */
export function isSameChain(roots: readonly string[], root: string): boolean {
  return catching(() => extendRoots([root], extendRoots(roots, [root])), ignoreCode()) !== undefined
}

function verifyAgainst(roots: readonly string[], files: RepositoryFiles): Repository | undefined {
  return catching(
    () => verifyRepository({ ...files, roots: extendRoots(roots, files.roots) }),
    ignoreCode(),
  )
}

/** Names what the swarm would lose. A new root may discard the signatures of a key it removes. */
function conflictsBetween(current: Repository, offered: Repository): string[] {
  const revocations = newRevocations(offered.catalogue, current.catalogue)
  const paths = isSignerTrusted(current, offered.root)
    ? missingChanges(offered.catalogue, current.catalogue)
    : []
  return [
    ...revocations.map((digest) => `the revocation of ${shortDigest(digest)}`),
    ...paths.map(displayName),
  ]
}

function assertNotRevoked(bundle: Header, catalogue: Catalogue): void {
  const own = revocationReason(catalogue, bundle.digest)
  if (own !== undefined) throw bundleError(bundle, `is refused: ${own}`)
  for (const { reference, digest } of bundle.content.images) {
    const reason = revocationReason(catalogue, digest)
    if (reason !== undefined) throw bundleError(bundle, `is refused: image ${reference}: ${reason}`)
  }
}

function assertNewer(bundle: Header, applied: AppliedBundle): void {
  if (bundle.version > applied.version) return
  const relation = bundle.version < applied.version ? 'is older than' : 'is not newer than'
  throw bundleError(
    bundle,
    `${relation} version ${applied.version}, which was applied here. To go back on purpose, add ` +
      '--allow-older',
  )
}

function assertNotExpired(bundle: Header, { expires, root }: Repository, nowMs: number): void {
  const limits = [
    ['expired', bundle.expiresAt],
    ['needs trust metadata that expired', expires],
    ['needs a trust root that expired', root.signed.expires],
  ] as const
  const passed = limits.find(([, time]) => Date.parse(time) <= nowMs)
  if (passed === undefined) return
  throw bundleError(
    bundle,
    `${passed[0]} at ${passed[1]}, and this node's clock says that it is ${timeText(nowMs)}. ` +
      'If the clock is wrong, set it; otherwise ask for a new bundle',
  )
}

/** A machine without a battery may start in the past, which must not keep it from updating. */
function clockWarnings({ createdAt }: Header, nowMs: number): string[] {
  if (nowMs + CLOCK_SKEW_MS >= Date.parse(createdAt)) return []
  return [
    `This node's clock says that it is ${timeText(nowMs)}, but the bundle was created at ` +
      `${createdAt}. Until the clock is set, the node cannot tell whether a bundle has expired.`,
  ]
}

function recordAction(
  bundle: Header,
  applied: AppliedBundle | undefined,
  { isIncomplete = false, keepsPrevious = false }: BundleOffer,
): Action {
  const { name, version, digest, content } = bundle
  const images = content.images.map((image) => image.digest)
  const object = {
    id: bundleId(name),
    name,
    version,
    digest,
    images,
    ...(isIncomplete && { isIncomplete }),
    ...(isIncomplete && keepsPrevious && { previous: lastComplete(applied) }),
  }
  return putAction('bundles', object, applied)
}

function lastComplete(applied: AppliedBundle | undefined): BundleRecord | null {
  if (applied === undefined) return null
  const { name, version, digest, images, previous = { name, version, digest, images } } = applied
  return previous
}

function bundleError({ name, version }: Header, problem: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `bundle ${name} version ${version} ${problem}`)
}
