/**
 * The peer protocol for the chunks of a layer, which is identified by `diffId`, the digest of its
 * uncompressed tar. Access is controlled in the same way as for blobs (`fetch-guard.ts`).
 *
 * - `image.layer` (request): returns which chunks the peer has, and which nodes recently requested
 *   the layer.
 * - `image.layerIndex` (download): returns the compressed index.
 * - `image.chunks` (download): returns frames with some of the requested chunks. An empty response
 *   means that other nodes have those chunks.
 */
import * as z from 'zod'
import { isDigest, type Digest } from '../../oci/digest.ts'
import { bodyDecoder } from '../../peers/peer-body.ts'
import { FRAME_BYTES_MAX } from './frame.ts'

/** Names of the methods on the mesh. */
export const CHUNK_METHODS = {
  layer: 'image.layer',
  index: 'image.layerIndex',
  chunks: 'image.chunks',
} as const

/** Maximum number of other nodes listed in a response. */
export const OTHER_PEERS_MAX = 8
/** Maximum size of a chunk bitmap, which is enough for a million chunks. */
const BITMAP_BYTES_MAX = 1 << 17
/** Maximum number of layers that may be offered as dictionaries. */
const BASES_MAX = 8

/**
 * How urgently a node needs chunks from a peer that has already sent them to other nodes. Those
 * nodes could forward the chunks instead.
 */
export const URGENCY = {
  /** The requester can wait for the other nodes to forward the chunks. */
  none: 0,
  /** The other nodes do not have the chunks or are not forwarding them. */
  some: 1,
  /** The requester knows no other source. */
  high: 2,
} as const

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const bitmap = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= BITMAP_BYTES_MAX,
  'must be a set of chunks',
)

const layer = { diffId: digest, index: z.int().nonnegative().optional() }

const schemas = {
  layerRequest: z.object(layer),
  layerResponse: z
    .object({
      indexDigest: digest,
      /** Bitmap of the chunks that the peer has. Omitted if it has every chunk. */
      held: bitmap.optional(),
      others: z.array(z.string().max(64)).max(OTHER_PEERS_MAX),
    })
    .nullable(),
  indexRequest: z.object({ ...layer, indexDigest: digest }),
  chunksRequest: z.object({
    ...layer,
    indexDigest: digest,
    wanted: bitmap,
    /** Maximum amount of content to send. */
    sizeBytes: z.int().positive().max(FRAME_BYTES_MAX),
    /** True on a low-bandwidth link, where higher compression pays off. */
    isThin: z.boolean(),
    /** Complete layers on the requesting node that resemble this one. */
    bases: z.array(digest).max(BASES_MAX),
    /** See {@link URGENCY}. */
    urgency: z.int().min(0).max(2),
  }),
} as const

/** Identifies the layer in a request. */
export type LayerRequest = z.infer<typeof schemas.layerRequest>
/** Describes which chunks of a layer a node has, or is null if the node has none. */
export type LayerResponse = z.infer<typeof schemas.layerResponse>
export type ChunksRequest = z.infer<typeof schemas.chunksRequest>

/**
 * Decodes a message from a peer.
 * @throws INVALID_ARGUMENT
 */
export const decodeChunkBody = bodyDecoder(schemas)
