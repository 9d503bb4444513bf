/**
 * The file names that mark deletions in a layer's archive. Source: OCI image-spec `layer.md`,
 * whiteouts.
 */

/** `.wh.NAME` hides NAME in the lower layers. */
export const WHITEOUT_PREFIX = '.wh.'

/** Hides everything that the lower layers have in its directory. */
export const OPAQUE_NAME = '.wh..wh..opq'
