/**
 * The peer protocol for the chunks of a layer, which is identified by `diffId`, the digest of its
 * uncompressed tar. Access is controlled in the same way as for blobs (`fetch-guard.ts`).
 */
import * as z from 'zod'
import { FRAME_BYTES_MAX } from './frame.ts'
import { DOWNLOAD_FIELDS, bytesUpTo, digestSchema as digest } from '../../peers/peer-protocol.ts'
import {
  meshMethod,
  meshStream,
  type RequestOf,
  type ResponseOf,
  type HeaderOf,
} from '../../../base/mesh-method.ts'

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

export const CHUNK_METHODS = {
  /** Returns which chunks the peer has, and which nodes recently requested the layer. */
  layer: meshMethod({
    name: 'image.layer',
    callers: 'members',
    request: () => z.object({ diffId: digest, index: DOWNLOAD_FIELDS.index }),
    response: () =>
      z
        .object({
          indexDigest: digest,
          /** Bitmap of the chunks that the peer has. Omitted if it has every chunk. */
          held: bytesUpTo(BITMAP_BYTES_MAX).optional(),
          /** Whether the layer came to the peer's site from elsewhere, as far as it remembers. */
          isCopy: z.boolean().optional(),
          others: z.array(z.string().max(64)).max(OTHER_PEERS_MAX),
        })
        .nullable(),
  }),
  /** Returns the compressed index. */
  index: meshStream({
    name: 'image.layerIndex',
    callers: 'members',
    header: () => z.object({ ...DOWNLOAD_FIELDS, diffId: digest, indexDigest: digest }),
  }),
  /** Returns frames with some of the requested chunks, or none if other nodes have them. */
  chunks: meshStream({
    name: 'image.chunks',
    callers: 'members',
    header: () =>
      z.object({
        ...DOWNLOAD_FIELDS,
        diffId: digest,
        indexDigest: digest,
        wanted: bytesUpTo(BITMAP_BYTES_MAX),
        /** Maximum amount of content to send. */
        sizeBytes: z.int().positive().max(FRAME_BYTES_MAX),
        /** True on a low-bandwidth link, where higher compression pays off. */
        isThin: z.boolean(),
        /** Complete layers on the requesting node that resemble this one. */
        bases: z.array(digest).max(BASES_MAX),
        /** See {@link URGENCY}. */
        urgency: z.int().min(0).max(2),
        /** True if the requester will forward the chunks only within its own site. */
        isForSite: z.boolean().optional(),
      }),
  }),
} as const

/** Identifies the layer in a request. */
export type LayerRequest = RequestOf<typeof CHUNK_METHODS.layer>
/** Describes which chunks of a layer a node has, or is null if the node has none. */
export type LayerResponse = ResponseOf<typeof CHUNK_METHODS.layer>
export type ChunksRequest = HeaderOf<typeof CHUNK_METHODS.chunks>
