/**
 * The peer protocol for images: five methods, whose bodies are validated on receipt.
 *
 * - `image.resolve` (request): returns the digest that a reference resolves to on the peer.
 * - `image.manifest` (request): returns the bytes of one index, manifest or config by digest.
 * - `image.signatures` (request): returns the cosign signatures of an index or manifest.
 * - `image.blob` (download): streams one blob from an offset.
 * - `image.pulling` (request): returns whether the peer is about to pull an image from a registry.
 *   Peers on a release without this method count as not pulling (`registry/service-images.ts`).
 *
 * Responses are untrusted, so the requester verifies digests. Requests for content include the
 * index of the requester's store replica (`fetch-guard.ts`).
 */
import * as z from 'zod'
import { isDigest, type Digest } from '../oci/digest.ts'
import { bodyDecoder } from './peer-body.ts'

/** Names of the methods on the mesh. */
export const METHODS = {
  resolve: 'image.resolve',
  manifest: 'image.manifest',
  signatures: 'image.signatures',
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

/** Tickets for a pull are below this value. A query with this value only observes. */
export const TICKET_RANGE = 2 ** 32

export const digestSchema = z.custom<Digest>(isDigest, 'must be a sha256 digest')
export const referenceSchema = z.string().max(MAX_REFERENCE_LENGTH)
const index = z.int().nonnegative().optional()
const bytes = z.custom<Uint8Array>(
  (value) => value instanceof Uint8Array && value.length <= MAX_RESPONSE_BYTES,
  'must be bytes',
)

const schemas = {
  resolveRequest: z.object({ reference: referenceSchema }),
  resolveResponse: z
    .object({
      digest: digestSchema,
      generation: z.int().nonnegative().max(MAX_GENERATION),
      isLearned: z.boolean(),
      platforms: z.array(z.object({ os: z.string(), architecture: z.string() })).max(MAX_PLATFORMS),
    })
    .nullable(),
  manifestRequest: z.object({ digest: digestSchema, index }),
  /** `isSigned` is set if the peer has signatures of the document. Older releases ignore it. */
  manifestResponse: z.object({ bytes, isSigned: z.boolean().optional() }).nullable(),
  signaturesRequest: z.object({ digest: digestSchema, index }),
  /** The members are validated one by one (`oci/cosign-signature.ts`). */
  signaturesResponse: z.array(z.unknown()),
  pullingRequest: z.object({
    digest: digestSchema,
    ticket: z.int().nonnegative(),
    /** Set by a node that cannot query every peer itself (`registry/pull-arbiter.ts`). */
    needsArbiter: z.boolean().optional(),
  }),
  pullingResponse: z.boolean(),
  blobRequest: z.object({ digest: digestSchema, offset: z.int().nonnegative(), index }),
} as const

/** The response to `image.resolve`; null if the peer does not have the image. */
export type ResolveResponse = z.infer<typeof schemas.resolveResponse>
/** The response to `image.manifest`; null if the peer does not have the document. */
export type ManifestResponse = z.infer<typeof schemas.manifestResponse>
export type PullingRequest = z.infer<typeof schemas.pullingRequest>
/** A peer's resolution of a reference. */
export type PeerResolution = NonNullable<ResolveResponse> & { readonly from: string }

/** Whether a resolution beats the best one so far. */
export function takesPrecedence(
  found: NonNullable<ResolveResponse>,
  best: PeerResolution | undefined,
): boolean {
  if (best === undefined) return true
  if (found.isLearned !== best.isLearned) return !found.isLearned
  return found.generation > best.generation
}

/** Decodes a body from another node. @throws INVALID_ARGUMENT */
export const decodeBody = bodyDecoder(schemas)
