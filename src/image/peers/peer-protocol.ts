/**
 * What nodes ask each other about images: four methods, their bodies decoded at the border.
 *
 * - `image.resolve` (request): which digest does this reference mean on that node?
 * - `image.manifest` (request): one index, manifest or config by digest, as bytes.
 * - `image.blob` (download): the bytes of one blob from an offset on.
 * - `image.pulling` (request): is that node about to pull this image from a registry? Releases that
 *   do not know the question count as a no (`registry/service-images.ts`).
 *
 * Nothing here is trusted: the node that asked checks digests. Questions for content say how far
 * the asking node's replica is (`fetch-guard.ts`).
 */
import { z } from 'zod'
import { isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { bodyDecoder } from './peer-body.ts'

/** Names of the methods on the mesh. */
export const METHODS = {
  resolve: 'image.resolve',
  manifest: 'image.manifest',
  blob: 'image.blob',
  pulling: 'image.pulling',
} as const

/**
 * Largest document in an answer. Answers share a lane with urgent messages and have its size limit.
 * Larger documents, whose size is known from a descriptor, are sent as blobs.
 */
export const MAX_ANSWER_BYTES = 256 << 10

/** Longest reference in characters. */
const MAX_REFERENCE_LENGTH = 512
/** Above what people reach; so a peer cannot drive the counter out of its range. */
const MAX_GENERATION = 2 ** 32
/** Platforms in one answer. */
const MAX_PLATFORMS = 256

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const index = z.int().nonnegative().optional()
const bytes = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= MAX_ANSWER_BYTES,
  'must be bytes',
)

const schemas = {
  resolveQuestion: z.object({ reference: z.string().max(MAX_REFERENCE_LENGTH) }),
  resolveAnswer: z
    .object({
      digest,
      generation: z.int().nonnegative().max(MAX_GENERATION),
      isLearned: z.boolean(),
      platforms: z.array(z.object({ os: z.string(), architecture: z.string() })).max(MAX_PLATFORMS),
    })
    .nullable(),
  manifestQuestion: z.object({ digest, index }),
  manifestAnswer: z.object({ bytes }).nullable(),
  pullingQuestion: z.object({ digest, ticket: z.int().nonnegative() }),
  pullingAnswer: z.boolean(),
  blobQuestion: z.object({ digest, offset: z.int().nonnegative(), index }),
} as const

/** `image.resolve`'s answer; null: not here. */
export type ResolveAnswer = z.infer<typeof schemas.resolveAnswer>
/** `image.manifest`'s answer; null: not here. */
export type ManifestAnswer = z.infer<typeof schemas.manifestAnswer>

/** Decodes a body from another node. @throws INVALID_ARGUMENT */
export const decodeBody = bodyDecoder(schemas)
