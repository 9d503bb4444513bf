/**
 * Compares two responses field by field, and works out which IDs in one swarm correspond to which
 * in the other. Lists of objects are unordered, so each element is paired with its closest match.
 */
import { findIds, isVolatile, masked } from './masks.ts'

/** One difference between the responses. A missing value is {@link ABSENT}. */
interface Difference {
  /** Path of the field, such as `.Spec.TaskTemplate.Runtime` or `[].Status.State`. */
  readonly at: string
  readonly recorded: unknown
  readonly ours: unknown
}

/** Marks a missing value in a difference. */
export const ABSENT = Symbol('absent')

export interface Comparison {
  readonly differences: readonly Difference[]
  /** Pairs of IDs or versions that appear at the same path in both responses. */
  readonly pairs: readonly (readonly [recorded: string, ours: string])[]
}

/** Maps recorded IDs to the corresponding IDs in our swarm. */
export type KnownIds = ReadonlyMap<string, string>

const NO_DIFFERENCES: Comparison = { differences: [], pairs: [] }

/** Compares two JSON values. */
export function compare(
  recorded: unknown,
  ours: unknown,
  knownIds: KnownIds = new Map(),
  at = '',
): Comparison {
  if (isEmpty(recorded) && isEmpty(ours) && (recorded === null || ours !== null))
    return NO_DIFFERENCES
  if (Array.isArray(recorded) && Array.isArray(ours)) {
    const areAllObjects = [...recorded, ...ours].every((item) => kindOf(item) === 'object')
    if (areAllObjects) return compareSets(recorded, ours, knownIds, at)
    if (recorded.length !== ours.length) return mismatch(at, recorded, ours)
    return merge(recorded.map((item, index) => compare(item, ours[index], knownIds, `${at}[]`)))
  }
  if (kindOf(recorded) !== kindOf(ours)) return mismatch(at, recorded, ours)
  if (kindOf(recorded) === 'object') {
    return compareObjects(recorded as JsonObject, ours as JsonObject, knownIds, at)
  }
  return compareValues(recorded, ours, at)
}

type JsonObject = Readonly<Record<string, unknown>>

function compareObjects(
  recorded: JsonObject,
  ours: JsonObject,
  knownIds: KnownIds,
  at: string,
): Comparison {
  const names = new Set([...Object.keys(recorded), ...Object.keys(ours)])
  return merge(
    [...names].map((name) => {
      const path = `${at}.${name}`
      if (!(name in ours)) return mismatch(path, recorded[name], ABSENT)
      if (!(name in recorded)) return mismatch(path, ABSENT, ours[name])
      return compare(recorded[name], ours[name], knownIds, path)
    }),
  )
}

function compareValues(recorded: unknown, ours: unknown, at: string): Comparison {
  if (at.endsWith('.Version.Index')) {
    return { differences: [], pairs: [[`version ${String(recorded)}`, String(ours)]] }
  }
  if (isVolatile(at)) return NO_DIFFERENCES
  if (typeof recorded !== 'string' || typeof ours !== 'string') {
    return recorded === ours ? NO_DIFFERENCES : mismatch(at, recorded, ours)
  }
  const [recordedIds, ourIds] = [findIds(recorded), findIds(ours)]
  if (masked(recorded) !== masked(ours)) {
    // A recorded ID may correspond to a name, as with the `host` network.
    const isId = recordedIds[0] === recorded
    return { ...mismatch(at, recorded, ours), pairs: isId ? [[recorded, ours]] : [] }
  }
  return { differences: [], pairs: recordedIds.map((id, index) => [id, ourIds[index] ?? id]) }
}

/** Pairs each recorded element with the most similar unpaired element that has the same name. */
function compareSets(
  recorded: readonly unknown[],
  ours: readonly unknown[],
  knownIds: KnownIds,
  at: string,
): Comparison {
  const unpaired = new Set(ours)
  const comparisons: Comparison[] = []
  for (const item of recorded) {
    let best:
      | { readonly element: unknown; readonly comparison: Comparison; readonly cost: number }
      | undefined
    for (const other of unpaired) {
      if (matchKey(item) !== matchKey(other)) continue
      const comparison = compare(item, other, knownIds, `${at}[]`)
      const conflicts = comparison.pairs.filter(
        ([recordedIds, ourId]) => (knownIds.get(recordedIds) ?? ourId) !== ourId,
      )
      const cost = comparison.differences.length + conflicts.length
      if (best === undefined || cost < best.cost) best = { element: other, comparison, cost }
    }
    if (best === undefined) comparisons.push(mismatch(`${at}[]`, item, ABSENT))
    else {
      unpaired.delete(best.element)
      comparisons.push(best.comparison)
    }
  }
  return merge([
    ...comparisons,
    ...[...unpaired].map((other) => mismatch(`${at}[]`, ABSENT, other)),
  ])
}

/** Returns a key made of an element's type, name and slot. It is blank if the element has none. */
function matchKey(element: unknown): string {
  const { Name, Type, Spec, Slot } = element as {
    readonly Name?: string
    readonly Type?: string
    readonly Spec?: { readonly Name?: string }
    readonly Slot?: number
  }
  return masked([Type, Name ?? Spec?.Name, Slot].join(' '))
}

function mismatch(at: string, recorded: unknown, ours: unknown): Comparison {
  return { differences: [{ at, recorded, ours }], pairs: [] }
}

function merge(all: readonly Comparison[]): Comparison {
  return {
    differences: all.flatMap((item) => item.differences),
    pairs: all.flatMap((item) => item.pairs),
  }
}

/**
 * Returns whether a value is null or an empty list or map. Go encodes an empty list or map as null,
 * and clients that accept null also accept an empty value.
 */
function isEmpty(value: unknown): boolean {
  return value === null || (typeof value === 'object' && Object.keys(value).length === 0)
}

function kindOf(value: unknown): string {
  return value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value
}
