/**
 * The peer protocol for images. Responses are untrusted, so the requester verifies digests.
 * Requests for content include the index of the requester's store replica (`fetch-guard.ts`).
 */
import * as z from 'zod'
import { isDigest, type Digest } from '../oci/digest.ts'
import {
  bytes,
  meshMethod,
  meshStream,
  type RequestOf,
  type ResponseOf,
} from '../../base/mesh-method.ts'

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
/** The fields that every download's header has. */
export const DOWNLOAD_FIELDS = { index, bytesPerSecond: z.number().optional() }

export function bytesUpTo(sizeBytes: number): z.ZodType<Uint8Array> {
  return bytes().refine(({ length }) => length <= sizeBytes)
}

export const METHODS = {
  /** Returns the digest that a reference resolves to, or null if the peer lacks the image. */
  resolve: meshMethod({
    name: 'image.resolve',
    callers: 'members',
    request: () => z.object({ reference: referenceSchema }),
    response: () =>
      z
        .object({
          digest: digestSchema,
          generation: z.int().nonnegative().max(MAX_GENERATION),
          isLearned: z.boolean(),
          platforms: z
            .array(z.object({ os: z.string(), architecture: z.string() }))
            .max(MAX_PLATFORMS),
          /** Nodes older than 0.4.0 leave this out. */
          volumes: z.array(z.string()).optional(),
        })
        .nullable(),
  }),
  /** Returns an index, manifest or config, and whether the peer has signatures of it. */
  manifest: meshMethod({
    name: 'image.manifest',
    callers: 'members',
    request: () => z.object({ digest: digestSchema, index }),
    response: () =>
      z
        .object({ bytes: bytesUpTo(MAX_RESPONSE_BYTES), isSigned: z.boolean().optional() })
        .nullable(),
  }),
  /** Returns cosign signatures, which are validated one by one (`oci/cosign-signature.ts`). */
  signatures: meshMethod({
    name: 'image.signatures',
    callers: 'members',
    request: () => z.object({ digest: digestSchema, index }),
    response: () => z.array(z.unknown()),
  }),
  blob: meshStream({
    name: 'image.blob',
    callers: 'members',
    header: () =>
      z.object({ ...DOWNLOAD_FIELDS, digest: digestSchema, offset: z.int().nonnegative() }),
  }),
  /**
   * Returns whether the peer is about to pull an image from a registry. Peers on a release without
   * this method count as not pulling (`registry/service-images.ts`).
   */
  pulling: meshMethod({
    name: 'image.pulling',
    callers: 'members',
    request: () =>
      z.object({
        digest: digestSchema,
        ticket: z.int().nonnegative(),
        /** Set by a node that cannot query every peer itself (`registry/pull-arbiter.ts`). */
        needsArbiter: z.boolean().optional(),
      }),
    response: () => z.boolean(),
  }),
} as const

type ResolveResponse = ResponseOf<typeof METHODS.resolve>
export type PullingRequest = RequestOf<typeof METHODS.pulling>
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
