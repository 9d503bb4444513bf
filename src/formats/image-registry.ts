/**
 * The registry that an image's name begins with, if it does: `host:5000` of `host:5000/web:1`,
 * nothing of `shop/web:1`. Source: distribution/reference; a first component is a host when it
 * contains `.`, `:` or an upper-case letter or is `localhost`.
 */
export function hostOfImage(reference: string): string | undefined {
  const slash = reference.indexOf('/')
  const first = slash === -1 ? '' : reference.slice(0, slash)
  return /[.:A-Z]/.test(first) || first === 'localhost' ? first : undefined
}
