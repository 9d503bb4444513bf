/**
 * The link features that a peer supports, judging by the format in its hello. These features apply
 * to a single link rather than to the swarm, and the mesh does not depend on the store, so they are
 * listed here rather than in `store/features.ts`.
 */

/** The first format whose nodes support each feature. */
const FIRST_FORMATS = {
  /** The peer reads compressed frames. */
  compressedFrames: 2,
  /** The peer expects fewer heartbeats on metered links. Older peers need the usual rate. */
  pacedHeartbeats: 2,
  /** The peer accepts reports of this node's task states. */
  taskStates: 4,
  /** The peer sends heartbeats at the usual rate to members behind its own metered uplink. */
  freeSiteLinks: 4,
} as const

/** Round-trip time above which compression is worth its CPU cost. */
const COMPRESSION_RTT_MS = 50

/** A peer whose format is still unknown supports nothing. */
export function peerSupports(
  format: number | undefined,
  feature: keyof typeof FIRST_FORMATS,
): boolean {
  return format !== undefined && format >= FIRST_FORMATS[feature]
}

/**
 * Whether the member supports compression and is far enough away to benefit from it. Distant
 * members usually have low-bandwidth links. A link whose RTT is not known yet counts as distant.
 */
export function shouldCompressFor({
  format,
  rttMs = COMPRESSION_RTT_MS,
}: { readonly format?: number | undefined; readonly rttMs?: number | undefined } = {}): boolean {
  return peerSupports(format, 'compressedFrames') && rttMs >= COMPRESSION_RTT_MS
}
