/**
 * Omits fields that are undefined, 0, false, an empty string or an empty list. Go clients send none
 * of these, so Skein must omit them too for both tools to produce identical services.
 */
export function withoutEmpty<T extends object>(
  fields: T,
): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const entries = Object.entries(fields).filter(([, value]) =>
    Array.isArray(value) ? value.length > 0 : Boolean(value),
  )
  return Object.fromEntries(entries) as { [K in keyof T]?: Exclude<T[K], undefined> }
}
