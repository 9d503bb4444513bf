/**
 * Removes `undefined` properties from an object that will be serialised, merged or compared, where
 * they would matter: msgpackr encodes them, and a spread overwrites other values with them.
 */
export function withoutUndefined<T extends object>(
  object: T,
): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const entries = Object.entries(object).filter(([, value]) => value !== undefined)
  return Object.fromEntries(entries) as { [K in keyof T]?: Exclude<T[K], undefined> }
}
