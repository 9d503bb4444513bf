/**
 * Changes and merges catalogues. Several signers and swarms can share a root, so their copies can
 * diverge. A merge keeps every revocation, and for each path the signature or removal with the
 * highest serial number. The copies therefore converge in whatever order they meet.
 */
import { preconditionError } from '../../base/errors.ts'
import type { Catalogue, Entry } from './catalogue.ts'

/**
 * Maximum number of signed paths. The library's time to verify grows with its square.
 * @limit images Signed tags in the trust repository.
 */
export const ENTRIES_MAX = 1_000

/** Bundles leave the rest of the repository to other signatures. */
const BUNDLED_ENTRIES_MAX = 900

/**
 * Earlier digests that are remembered for a path. The oldest becomes unsigned.
 * @limit images Earlier digests of a signed tag. Older ones count as unsigned.
 */
const SUPERSEDED_MAX = 32

/** Removals that are remembered. A stale copy can bring back a path whose removal was dropped. */
const REMOVALS_MAX = 1_000

export function emptyCatalogue(lifetimeSeconds: number): Catalogue {
  return { entries: new Map(), revoked: new Map(), removed: new Map(), lifetimeSeconds }
}

/** @throws FAILED_PRECONDITION if the digest is revoked */
export function withSignature(
  catalogue: Catalogue,
  path: string,
  signature: Omit<Entry, 'superseded'>,
): Catalogue {
  if (catalogue.revoked.has(signature.digest)) {
    throw preconditionError(`digest ${signature.digest} is revoked and cannot be signed again`)
  }
  const entry = superseding({ ...signature, superseded: [] }, catalogue.entries.get(path))
  return applyRemovals({ ...catalogue, entries: new Map(catalogue.entries).set(path, entry) })
}

export function withoutPath(catalogue: Catalogue, path: string, serial: number): Catalogue {
  return applyRemovals({ ...catalogue, removed: new Map(catalogue.removed).set(path, serial) })
}

/**
 * Makes room in a repository that is nearly full, by pruning one bundle after another. Those with
 * the most successors go first, and the newest of each name always stays.
 */
export function withoutOutdatedPaths(catalogue: Catalogue, serial: number): Catalogue {
  const uses = [...catalogue.entries.values()].flatMap(({ bundles = {} }) =>
    Object.entries(bundles),
  )
  const steps = [...Map.groupBy(uses, ([name]) => name)].flatMap(([name, own]) => {
    const newestFirst = [...new Set(own.map(([, version]) => version))].toSorted((a, b) => b - a)
    return newestFirst.map((version, age) => ({ name, version, age })).slice(1)
  })
  let result = catalogue
  for (const { name, version, age } of steps.toSorted((a, b) => b.age - a.age)) {
    // A rollback needs the previous bundle, so it stays for as long as it fits at all.
    if (result.entries.size <= (age === 1 ? ENTRIES_MAX : BUNDLED_ENTRIES_MAX)) break
    const own = result.entries.get(bundlePath(name))
    if (own === undefined || isBundlePruned(result, { name, version })) continue
    const marker = { ...own, prunedBefore: version + 1 }
    const marked = { ...result, entries: new Map(result.entries).set(bundlePath(name), marker) }
    const pruned = [...marked.entries].filter(([, entry]) => isPruned(entry, [marked]))
    const removals = pruned.map(([path]) => [path, serial] as const)
    result = applyRemovals({ ...marked, removed: new Map([...marked.removed, ...removals]) })
  }
  return result
}

/** Merges two copies. The result has the lifetime of `base`. */
export function mergeCatalogues(base: Catalogue, other: Catalogue): Catalogue {
  const removed = new Map(base.removed)
  for (const [path, serial] of other.removed) {
    removed.set(path, Math.max(serial, removed.get(path) ?? 0))
  }
  // Removals come first, or a removed entry would return as the history of a later signature.
  const surviving = (copy: Catalogue): [string, Entry][] =>
    [...entriesAfter(copy, removed)].filter(([, entry]) => !isPruned(entry, [base, other]))
  const entries = new Map(surviving(base))
  for (const [path, theirs] of surviving(other)) {
    const ours = entries.get(path) ?? theirs
    const [newer, older] = isNewer(theirs, ours) ? [theirs, ours] : [ours, theirs]
    entries.set(path, superseding(newer, older))
  }
  const revoked = new Map([...other.revoked, ...base.revoked])
  return applyRemovals({ ...base, entries, removed, revoked })
}

/** Returns the paths that the copies signed for different digests, each unaware of the other. */
export function conflictingPaths(a: Catalogue, b: Catalogue): string[] {
  const others = entriesAfter(b, a.removed)
  return [...entriesAfter(a, b.removed)].flatMap(([path, ours]) => {
    const theirs = others.get(path) ?? ours
    const [newer, older] = isNewer(theirs, ours) ? [theirs, ours] : [ours, theirs]
    const isHistoryFull = newer.superseded.length >= SUPERSEDED_MAX
    return isHistoryFull || digestsOf(newer).includes(older.digest) ? [] : [path]
  })
}

/** Returns the paths whose current or superseded digests differ between two copies. */
export function differingPaths(a: Catalogue, b: Catalogue): string[] {
  const paths = new Set([...a.entries.keys(), ...b.entries.keys()])
  return [...paths].filter(
    (path) => digestsOf(a.entries.get(path)).join() !== digestsOf(b.entries.get(path)).join(),
  )
}

/** Returns the paths for which `other` has a signature or removal that `catalogue` lacks. */
export function missingChanges(catalogue: Catalogue, other: Catalogue): string[] {
  return differingPaths(mergeCatalogues(catalogue, other), catalogue)
}

/** Returns the digests that are revoked in `after` but not in `before`. */
export function newRevocations(before: Catalogue, after: Catalogue): string[] {
  return [...after.revoked.keys()].filter((digest) => !before.revoked.has(digest))
}

/** Returns an entry's current digest, followed by the superseded ones. */
export function digestsOf(entry: Entry | undefined): string[] {
  return entry === undefined ? [] : [entry.digest, ...entry.superseded]
}

export function bundlePath(name: string): string {
  return `bundles/${name}`
}

/** Superseded digests count, because a bundle may arrive after its successor's signature. */
export function isBundleSigned(
  { entries }: Catalogue,
  { name, digest }: Readonly<Record<'name' | 'digest', string>>,
): boolean {
  return digestsOf(entries.get(bundlePath(name))).includes(digest)
}

/** Whether this version of a bundle has given up its paths to make room for later ones. */
export function isBundlePruned(
  { entries }: Catalogue,
  { name, version }: { readonly name: string; readonly version: number },
): boolean {
  return version < (entries.get(bundlePath(name))?.prunedBefore ?? 0)
}

/** Whether only pruned bundles have signed the path. This outlasts the record of its removal. */
function isPruned({ bundles = {} }: Entry, copies: readonly Catalogue[]): boolean {
  const uses = Object.entries(bundles).map(([name, version]) => ({ name, version }))
  return uses.length > 0 && uses.every((use) => copies.some((copy) => isBundlePruned(copy, use)))
}

function isNewer(a: Entry, b: Entry): boolean {
  if (a.serial !== b.serial) return a.serial > b.serial
  return `${a.signedAt} ${a.digest}` > `${b.signedAt} ${b.digest}`
}

function superseding({ bundles, ...entry }: Entry, earlier: Entry | undefined): Entry {
  const [, ...superseded] = new Set([...digestsOf(entry), ...digestsOf(earlier)])
  const isBundled =
    bundles !== undefined && (earlier === undefined || earlier.bundles !== undefined)
  const versions = [...Object.entries(earlier?.bundles ?? {}), ...Object.entries(bundles ?? {})]
  const latest = Object.fromEntries(versions.toSorted(([, a], [, b]) => a - b))
  const prunedBefore = Math.max(entry.prunedBefore ?? 0, earlier?.prunedBefore ?? 0)
  return {
    ...entry,
    superseded: superseded.slice(0, SUPERSEDED_MAX),
    ...(isBundled && { bundles: latest }),
    ...(prunedBefore > 0 && { prunedBefore }),
  }
}

/** Returns the entries that were signed after the removal of their path, if there was one. */
function entriesAfter({ entries }: Catalogue, removed: Catalogue['removed']): Map<string, Entry> {
  return new Map([...entries].filter(([path, { serial }]) => serial > (removed.get(path) ?? 0)))
}

/** Drops the removed entries, and the oldest removals if there are too many. */
function applyRemovals(catalogue: Catalogue): Catalogue {
  const entries = entriesAfter(catalogue, catalogue.removed)
  const newestFirst = [...catalogue.removed].toSorted(([, a], [, b]) => b - a)
  const removed = new Map(newestFirst.slice(0, REMOVALS_MAX))
  return { ...catalogue, entries, removed }
}
