/**
 * Leaves out members that say nothing: absent, 0, false, an empty text or list. Go's clients send
 * none of these, and a service is the same for both tools only if we do not, either.
 */
export function withoutEmpty<T extends object>(
  members: T,
): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const entries = Object.entries(members).filter(([, value]) =>
    Array.isArray(value) ? value.length > 0 : Boolean(value),
  )
  return Object.fromEntries(entries) as { [K in keyof T]?: Exclude<T[K], undefined> }
}
