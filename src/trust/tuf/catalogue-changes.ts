/**
 * Changes and merges catalogues. Several signers and swarms can share a root, so their copies can
 * diverge. A merge keeps every revocation, and for each path the signature or removal with the
 * highest serial number. The copies therefore converge in whatever order they meet.
 */
import { preconditionError } from '../../base/errors.ts'
import type { Catalogue, Entry } from './catalogue.ts'

/** Maximum number of signed paths. The library's time to verify grows with its square. */
export const ENTRIES_MAX = 1_000

/** Earlier digests that are remembered for a path. The oldest becomes unsigned. */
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
  const earlier = digestsOf(catalogue.entries.get(path))
  const entry = superseding({ ...signature, superseded: [] }, earlier)
  return applyRemovals({ ...catalogue, entries: new Map(catalogue.entries).set(path, entry) })
}

export function withoutPath(catalogue: Catalogue, path: string, serial: number): Catalogue {
  return applyRemovals({ ...catalogue, removed: new Map(catalogue.removed).set(path, serial) })
}

/** Merges two copies. The result has the lifetime of `base`. */
export function mergeCatalogues(base: Catalogue, other: Catalogue): Catalogue {
  const removed = new Map(base.removed)
  for (const [path, serial] of other.removed) {
    removed.set(path, Math.max(serial, removed.get(path) ?? 0))
  }
  // Removals come first, or a removed entry would return as the history of a later signature.
  const entries = entriesAfter(base, removed)
  for (const [path, theirs] of entriesAfter(other, removed)) {
    const ours = entries.get(path) ?? theirs
    const [newer, older] = isNewer(theirs, ours) ? [theirs, ours] : [ours, theirs]
    entries.set(path, superseding(newer, digestsOf(older)))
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

function isNewer(a: Entry, b: Entry): boolean {
  if (a.serial !== b.serial) return a.serial > b.serial
  return `${a.signedAt} ${a.digest}` > `${b.signedAt} ${b.digest}`
}

function superseding(entry: Entry, earlier: readonly string[]): Entry {
  const [, ...superseded] = new Set([...digestsOf(entry), ...earlier])
  return { ...entry, superseded: superseded.slice(0, SUPERSEDED_MAX) }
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
