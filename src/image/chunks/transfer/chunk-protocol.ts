/**
 * What nodes ask each other about the chunks of a layer, whose uncompressed tar has the digest
 * `diffId`. Who may have it is decided as for blobs (`fetch-guard.ts`).
 *
 * - `image.layer` (request): what do you have of it, and who else asked for it lately?
 * - `image.layerIndex` (download): its index, packed.
 * - `image.chunks` (download): frames with some of these chunks. None: others have them.
 */
import { z } from 'zod'
import { isDigest } from '../../oci/digest.ts'
import type { Digest } from '../../oci/digest.ts'
import { bodyDecoder } from '../../peers/peer-body.ts'
import { FRAME_BYTES_MAX } from './frame.ts'

/** Names of the methods on the mesh. */
export const CHUNK_METHODS = {
  layer: 'image.layer',
  index: 'image.layerIndex',
  chunks: 'image.chunks',
} as const

/** Nodes that are named to whoever asks. */
export const OTHERS_MAX = 8
/** Bytes of a set of chunks: a million chunks. */
const SET_BYTES_MAX = 1 << 17
/** Layers that may be offered as dictionaries. */
const BASES_MAX = 8

/** How much a node needs what others have got before, and could pass on. */
export const URGENCY = {
  /** It can wait for them. */
  none: 0,
  /** They do not have it, or do not pass it on. */
  some: 1,
  /** It knows nobody else. */
  high: 2,
} as const

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const set = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= SET_BYTES_MAX,
  'must be a set of chunks',
)

const layer = { diffId: digest, index: z.int().nonnegative().optional() }

const schemas = {
  layerQuestion: z.object(layer),
  layerAnswer: z
    .object({
      indexDigest: digest,
      /** Absent: all. */
      held: set.optional(),
      others: z.array(z.string().max(64)).max(OTHERS_MAX),
    })
    .nullable(),
  indexQuestion: z.object({ ...layer, indexDigest: digest }),
  chunksQuestion: z.object({
    ...layer,
    indexDigest: digest,
    wanted: set,
    /** Content that is sent at most, in bytes. */
    sizeBytes: z.int().positive().max(FRAME_BYTES_MAX),
    /** Over a thin line it pays to compress more. */
    isThin: z.boolean(),
    /** Whole layers of the asking node that resemble this one. */
    bases: z.array(digest).max(BASES_MAX),
    /** See {@link URGENCY}. */
    urgency: z.int().min(0).max(2),
  }),
} as const

/** A layer, as questions name it. */
export type LayerQuestion = z.infer<typeof schemas.layerQuestion>
/** What a node has of a layer; null: nothing. */
export type LayerAnswer = z.infer<typeof schemas.layerAnswer>
/** A wish for chunks. */
export type ChunksQuestion = z.infer<typeof schemas.chunksQuestion>

/** Decodes what another node sent. @throws INVALID_ARGUMENT */
export const decodeChunkBody = bodyDecoder(schemas)
