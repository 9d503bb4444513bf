/** Decides which replicas get traffic when the paths to some of them are in doubt. */

/**
 * How another node is currently reachable. The mesh reaches a `silent` node, but its overlay tunnel
 * does not answer, and no other path has replaced the tunnel yet. A `joining` node is a silent one
 * that has just joined, so no connection uses its tunnel.
 */
export type LinkState = 'direct' | 'relayed' | 'silent' | 'joining' | 'none'

const DOUBT: Readonly<Record<LinkState, number>> = {
  direct: 0,
  relayed: 0,
  silent: 1,
  joining: 1,
  none: 2,
}

/**
 * Returns a test for the links that are as likely to work as the best link to a serving replica.
 * A replica behind any other link should be avoided.
 */
export function usableAmong(serving: readonly LinkState[]): (link: LinkState) => boolean {
  const least = serving.reduce((doubt, link) => Math.min(doubt, DOUBT[link]), DOUBT.none)
  return (link) => DOUBT[link] <= least
}
