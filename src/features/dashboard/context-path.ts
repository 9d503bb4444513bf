/**
 * If `skein ui` serves several swarms, the path of each page and request begins with its context.
 * A tab therefore stays with the swarm in its URL, whatever other tabs do.
 */

/** The names of contexts have no characters that need escaping. */
export function contextPrefix(context: string | undefined): string {
  return context === undefined ? '' : `/contexts/${context}`
}

export function splitContext(whole: string): { context: string | undefined; path: string } {
  const [, context, path = '/'] = /^\/contexts\/([^/]+)(\/.*)?$/.exec(whole) ?? []
  return { context, path: context === undefined ? whole : path }
}
