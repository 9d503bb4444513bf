/**
 * Two answers side by side: members, values, and which id of one swarm stands for which of the
 * other. Lists of objects have no order: each element meets the one that is most like it.
 */
import { idsIn, isFact, masked } from './masks.ts'

/** One place where the answers differ; `absent` where one has nothing there. */
interface Difference {
  /** `.Spec.TaskTemplate.Runtime`, `[].Status.State` */
  readonly at: string
  readonly recorded: unknown
  readonly ours: unknown
}

/** Stands in a difference for what is not there. */
export const ABSENT = Symbol('absent')

/** What comes of a comparison. */
export interface Comparison {
  readonly differences: readonly Difference[]
  /** Ids and versions that stand in the same place: recorded and ours. */
  readonly pairs: readonly (readonly [recorded: string, ours: string])[]
}

/** Ids that are known to stand for each other. */
export type KnownIds = ReadonlyMap<string, string>

const SAME: Comparison = { differences: [], pairs: [] }

/** Compares anything that JSON can say. */
export function compare(
  recorded: unknown,
  ours: unknown,
  known: KnownIds = new Map(),
  at = '',
): Comparison {
  if (isEmpty(recorded) && isEmpty(ours) && (recorded === null || ours !== null)) return SAME
  if (Array.isArray(recorded) && Array.isArray(ours)) {
    const isOfObjects = [...recorded, ...ours].every((one) => kindOf(one) === 'object')
    if (isOfObjects) return compareSets(recorded, ours, known, at)
    if (recorded.length !== ours.length) return differing(at, recorded, ours)
    return joined(recorded.map((one, index) => compare(one, ours[index], known, `${at}[]`)))
  }
  if (kindOf(recorded) !== kindOf(ours)) return differing(at, recorded, ours)
  if (kindOf(recorded) === 'object') {
    return compareObjects(recorded as Members, ours as Members, known, at)
  }
  return compareValues(recorded, ours, at)
}

type Members = Readonly<Record<string, unknown>>

function compareObjects(recorded: Members, ours: Members, known: KnownIds, at: string): Comparison {
  const names = new Set([...Object.keys(recorded), ...Object.keys(ours)])
  return joined(
    [...names].map((name) => {
      const place = `${at}.${name}`
      if (!(name in ours)) return differing(place, recorded[name], ABSENT)
      if (!(name in recorded)) return differing(place, ABSENT, ours[name])
      return compare(recorded[name], ours[name], known, place)
    }),
  )
}

function compareValues(recorded: unknown, ours: unknown, at: string): Comparison {
  if (at.endsWith('.Version.Index')) {
    return { differences: [], pairs: [[`version ${String(recorded)}`, String(ours)]] }
  }
  if (isFact(at)) return SAME
  if (typeof recorded !== 'string' || typeof ours !== 'string') {
    return recorded === ours ? SAME : differing(at, recorded, ours)
  }
  const [theirs, own] = [idsIn(recorded), idsIn(ours)]
  if (masked(recorded) !== masked(ours)) {
    // An id may stand for a name, as that of the network `host` does.
    const isId = theirs[0] === recorded
    return { ...differing(at, recorded, ours), pairs: isId ? [[recorded, ours]] : [] }
  }
  return { differences: [], pairs: theirs.map((id, index) => [id, own[index] ?? id]) }
}

/** Each recorded element with the most similar one that is left; none has another name. */
function compareSets(
  recorded: readonly unknown[],
  ours: readonly unknown[],
  known: KnownIds,
  at: string,
): Comparison {
  const left = new Set(ours)
  const found: Comparison[] = []
  for (const one of recorded) {
    let best: { readonly of: unknown; readonly is: Comparison; readonly cost: number } | undefined
    for (const other of left) {
      if (nameOf(one) !== nameOf(other)) continue
      const is = compare(one, other, known, `${at}[]`)
      const strangers = is.pairs.filter(([theirs, own]) => (known.get(theirs) ?? own) !== own)
      const cost = is.differences.length + strangers.length
      if (best === undefined || cost < best.cost) best = { of: other, is, cost }
    }
    if (best === undefined) found.push(differing(`${at}[]`, one, ABSENT))
    else {
      left.delete(best.of)
      found.push(best.is)
    }
  }
  return joined([...found, ...[...left].map((other) => differing(`${at}[]`, ABSENT, other))])
}

/** What people call an element; empty for those without a name. */
function nameOf(element: unknown): string {
  const { Name, Type, Spec, Slot } = element as {
    readonly Name?: string
    readonly Type?: string
    readonly Spec?: { readonly Name?: string }
    readonly Slot?: number
  }
  return masked([Type, Name ?? Spec?.Name, Slot].join(' '))
}

function differing(at: string, recorded: unknown, ours: unknown): Comparison {
  return { differences: [{ at, recorded, ours }], pairs: [] }
}

function joined(all: readonly Comparison[]): Comparison {
  return {
    differences: all.flatMap((one) => one.differences),
    pairs: all.flatMap((one) => one.pairs),
  }
}

/** Go sends null for an empty list or map; who reads null there also reads an empty one. */
function isEmpty(value: unknown): boolean {
  return value === null || (typeof value === 'object' && Object.keys(value).length === 0)
}

function kindOf(value: unknown): string {
  return value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value
}
