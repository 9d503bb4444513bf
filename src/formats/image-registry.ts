/**
 * Returns the registry host of an image reference: `host:5000` for `host:5000/web:1`, and undefined
 * for `shop/web:1`. As in distribution/reference, the first component is a host if it contains `.`,
 * `:` or an upper-case letter, or is `localhost`.
 */
export function registryHost(reference: string): string | undefined {
  const slash = reference.indexOf('/')
  const first = slash === -1 ? '' : reference.slice(0, slash)
  return /[.:A-Z]/.test(first) || first === 'localhost' ? first : undefined
}
