/** Returns the decoded segment that `*` matches, '' if there is no `*`, or undefined. */
export function matchPath(pattern: string, path: string): string | undefined {
  const match = new RegExp(`^${pattern.replace('*', '([^/]+)')}/?$`).exec(path)
  if (match === null) return undefined
  try {
    return decodeURIComponent(match[1] ?? '')
  } catch {
    // An invalid escape cannot name anything.
    return undefined
  }
}
