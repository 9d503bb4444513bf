/**
 * No map may have the key `__proto__`. zod drops it without an error, and msgpackr renames it, so
 * nodes could not agree on it. Input that has it is refused before it is validated.
 */

export const RESERVED_KEY = '__proto__'

export const RESERVED_KEY_RULE = `the name ${RESERVED_KEY} is reserved; choose another`

interface Visit {
  readonly value: unknown
  readonly key?: string | number
  readonly parent?: Visit
}

/**
 * Returns the path of a map in `root` that has the reserved key. Any depth is safe.
 * @param skipped matches the keys whose values are not searched
 */
export function findReservedKey(root: unknown, skipped?: RegExp): (string | number)[] | undefined {
  const pending: Visit[] = [{ value: root }]
  for (const parent of pending) {
    const { value } = parent
    if (typeof value !== 'object' || value === null) continue
    if (Object.hasOwn(value, RESERVED_KEY)) return pathOf(parent)
    const entries = Array.isArray(value) ? value.entries() : Object.entries(value)
    for (const [key, child] of entries) {
      if (skipped?.test(String(key)) !== true) pending.push({ value: child, key, parent })
    }
  }
  return undefined
}

function pathOf(last: Visit): (string | number)[] {
  const keys = []
  for (let visit: Visit | undefined = last; visit?.key !== undefined; visit = visit.parent) {
    keys.push(visit.key)
  }
  return keys.toReversed()
}

/** Looks up a name that a user chose, which may be that of an inherited member: `constructor`. */
export function ownValue<T>(map: Readonly<Record<string, T>>, key: string): T | undefined {
  return Object.hasOwn(map, key) ? map[key] : undefined
}
