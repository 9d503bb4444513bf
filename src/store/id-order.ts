/** The order in which the store lists objects, and ways to establish it in large tables. */
import { setImmediate } from 'node:timers/promises'

interface Identified {
  readonly id: string
}

/** Number of objects that can be sorted or indexed in a few milliseconds on a slow machine. */
export const OBJECTS_PER_SLICE = 2_000

/** Compares IDs by code unit, which is the same on every machine because it ignores the locale. */
export function byId(a: Identified, b: Identified): number {
  if (a.id === b.id) return 0
  return a.id < b.id ? -1 : 1
}

/**
 * Sorts objects with distinct IDs, and lets the event loop run in between. A long list is split by
 * the character after the `prefixLength` characters that its IDs have in common.
 */
export async function sortGradually<T extends Identified>(
  objects: readonly T[],
  prefixLength = 0,
): Promise<readonly T[]> {
  if (objects.length <= OBJECTS_PER_SLICE) return objects.toSorted(byId)
  const groups = new Map<string, T[]>()
  for (const [position, object] of objects.entries()) {
    if (position % OBJECTS_PER_SLICE === 0) await setImmediate()
    const character = object.id.charAt(prefixLength)
    const group = groups.get(character)
    if (group === undefined) groups.set(character, [object])
    else group.push(object)
  }
  const sorted: T[] = []
  for (const character of [...groups.keys()].toSorted()) {
    await setImmediate()
    const group = await sortGradually(groups.get(character) ?? [], prefixLength + 1)
    for (const object of group) sorted.push(object)
  }
  return sorted
}

/**
 * Returns a copy of a sorted list in which the objects with the `changed` IDs are inserted,
 * replaced or removed, according to `current`.
 */
export function mergeChanges<T extends Identified>(
  sorted: readonly T[],
  changed: Iterable<string>,
  current: ReadonlyMap<string, T>,
): T[] {
  const merged: T[] = []
  let copied = 0
  const copyUpTo = (end: number): void => {
    for (; copied < end; copied += 1) merged.push(sorted[copied] as T)
  }
  for (const id of [...changed].toSorted()) {
    copyUpTo(findPosition(sorted, id))
    if (sorted[copied]?.id === id) copied += 1
    const object = current.get(id)
    if (object !== undefined) merged.push(object)
  }
  copyUpTo(sorted.length)
  return merged
}

/** Returns the position of `id` in a sorted list, or where it would be inserted. */
function findPosition(list: readonly Identified[], id: string): number {
  let [low, high] = [0, list.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((list[middle]?.id ?? '') < id) low = middle + 1
    else high = middle
  }
  return low
}
