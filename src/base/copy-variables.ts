/** Returns a copy without a prototype, so that names such as `constructor` are unset. */
export function copyVariables(
  variables: Readonly<Record<string, string | undefined>>,
): Record<string, string | undefined> {
  return Object.assign(Object.create(null) as Record<string, string | undefined>, variables)
}
