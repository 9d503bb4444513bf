/**
 * The peer protocol for images: four methods, whose bodies are validated on receipt.
 *
 * - `image.resolve` (request): returns the digest that a reference resolves to on the peer.
 * - `image.manifest` (request): returns the bytes of one index, manifest or config by digest.
 * - `image.blob` (download): streams one blob from an offset.
 * - `image.pulling` (request): returns whether the peer is about to pull an image from a registry.
 *   Peers on a release without this method count as not pulling (`registry/service-images.ts`).
 *
 * Responses are untrusted, so the requester verifies digests. Requests for content include the
 * index of the requester's store replica (`fetch-guard.ts`).
 */
import * as z from 'zod'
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
 * Maximum size of a document in a response. Responses share a lane, and its size limit, with urgent
 * messages. Larger documents, whose size is known from a descriptor, are sent as blobs.
 */
export const MAX_RESPONSE_BYTES = 256 << 10

const MAX_REFERENCE_LENGTH = 512
/** Higher than any real generation, but low enough that a peer cannot overflow the counter. */
const MAX_GENERATION = 2 ** 32
const MAX_PLATFORMS = 256

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const index = z.int().nonnegative().optional()
const bytes = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= MAX_RESPONSE_BYTES,
  'must be bytes',
)

const schemas = {
  resolveRequest: z.object({ reference: z.string().max(MAX_REFERENCE_LENGTH) }),
  resolveResponse: z
    .object({
      digest,
      generation: z.int().nonnegative().max(MAX_GENERATION),
      isLearned: z.boolean(),
      platforms: z.array(z.object({ os: z.string(), architecture: z.string() })).max(MAX_PLATFORMS),
    })
    .nullable(),
  manifestRequest: z.object({ digest, index }),
  manifestResponse: z.object({ bytes }).nullable(),
  pullingRequest: z.object({ digest, ticket: z.int().nonnegative() }),
  pullingResponse: z.boolean(),
  blobRequest: z.object({ digest, offset: z.int().nonnegative(), index }),
} as const

/** The response to `image.resolve`; null if the peer does not have the image. */
export type ResolveResponse = z.infer<typeof schemas.resolveResponse>
/** The response to `image.manifest`; null if the peer does not have the document. */
export type ManifestResponse = z.infer<typeof schemas.manifestResponse>

/** Decodes a body from another node. @throws INVALID_ARGUMENT */
export const decodeBody = bodyDecoder(schemas)
