/**
 * Decodes cosign's two signature formats. Decoding shows which image a signature claims to be for,
 * and which bytes were signed. Only `trust/cosign/` checks that claim against a key.
 *
 * Sources: cosign `specs/SIGNATURE_SPEC.md` and `specs/BUNDLE_SPEC.md`; DSSE `protocol.md`.
 */
import * as z from 'zod'
import { tryParseJson } from '../../base/json.ts'
import { digestFromHex, isDigest, type Digest } from './digest.ts'
import { SIGNATURE_TYPES } from './oci-document.ts'

/** One layer of a signature manifest. It is untrusted until it has been verified. */
export interface ImageSignature {
  readonly mediaType: string
  /** The layer's blob, which is JSON in both formats. */
  readonly content: string
  readonly annotations: Readonly<Record<string, string>>
}

export interface SignatureClaim {
  /** The index or manifest that was signed. */
  readonly digest: Digest
  readonly signedBytes: Uint8Array
  readonly signature: Uint8Array
}

/** @limit images cosign signatures that a node keeps for one image. */
export const SIGNATURES_MAX = 16
/**
 * The limit for a signature as JSON. All of an image's signatures fit in one mesh response.
 * @limit images cosign signature.
 */
export const SIGNATURE_BYTES_MAX = 15 << 10

/** The predicate that distinguishes a signature from an attestation. */
export const SIGNATURE_PREDICATE = 'https://sigstore.dev/cosign/sign/v1'
const SIGNATURE_ANNOTATION = 'dev.cosignproject.cosign/signature'
const STATEMENT_TYPE = 'application/vnd.in-toto+json'

const signatureSchema = z.object({
  mediaType: z.enum(Object.values(SIGNATURE_TYPES)),
  content: z.string(),
  annotations: z.record(z.string(), z.string()),
})
const simplePayload = z.object({
  critical: z.object({
    type: z.literal('cosign container image signature'),
    image: z.object({ 'docker-manifest-digest': z.custom<Digest>(isDigest) }),
  }),
})
const bundle = z.object({
  dsseEnvelope: z.object({
    payload: z.string(),
    payloadType: z.literal(STATEMENT_TYPE),
    signatures: z.tuple([z.object({ sig: z.string() })]),
  }),
})
const statement = z.object({
  predicateType: z.literal(SIGNATURE_PREDICATE),
  subject: z.tuple([z.object({ digest: z.object({ sha256: z.string() }) })]),
})

/** Returns undefined if this is not an image signature, for example if it is an attestation. */
export function readClaim(signature: ImageSignature): SignatureClaim | undefined {
  return signature.mediaType === SIGNATURE_TYPES.bundle
    ? readBundle(signature)
    : readSimpleSignature(signature)
}

/** Returns `value` if it is a well-formed signature within the size limit. */
export function decodeSignature(value: unknown): ImageSignature | undefined {
  const { data } = signatureSchema.safeParse(value)
  const fits = data !== undefined && Buffer.byteLength(JSON.stringify(data)) <= SIGNATURE_BYTES_MAX
  return fits && readClaim(data) !== undefined ? data : undefined
}

/** Returns the members of an untrusted list that claim to be signatures of `digest`. */
export function signaturesOf(digest: Digest, values: readonly unknown[]): ImageSignature[] {
  return values
    .flatMap((value) => decodeSignature(value) ?? [])
    .filter((signature) => readClaim(signature)?.digest === digest)
}

/**
 * Compares whole signatures. Otherwise a damaged copy of a signature could stand in for the
 * original.
 */
export function isSameSignature(a: ImageSignature, b: ImageSignature): boolean {
  return (
    a.mediaType === b.mediaType &&
    a.content === b.content &&
    a.annotations[SIGNATURE_ANNOTATION] === b.annotations[SIGNATURE_ANNOTATION]
  )
}

/** Returns undefined unless `text` is JSON that matches the schema. */
export function tryDecodeJson<T>(schema: z.ZodType<T>, text: string | Uint8Array): T | undefined {
  return schema.safeParse(tryParseJson(Buffer.from(text).toString())).data
}

function readSimpleSignature({ content, annotations }: ImageSignature): SignatureClaim | undefined {
  const payload = tryDecodeJson(simplePayload, content)
  const signature = annotations[SIGNATURE_ANNOTATION]
  if (payload === undefined || signature === undefined) return undefined
  return {
    digest: payload.critical.image['docker-manifest-digest'],
    signedBytes: Buffer.from(content),
    signature: Buffer.from(signature, 'base64'),
  }
}

function readBundle({ content }: ImageSignature): SignatureClaim | undefined {
  const envelope = tryDecodeJson(bundle, content)?.dsseEnvelope
  if (envelope === undefined) return undefined
  const payload = Buffer.from(envelope.payload, 'base64')
  const digest = digestFromHex(tryDecodeJson(statement, payload)?.subject[0].digest.sha256 ?? '')
  if (!isDigest(digest)) return undefined
  const header = `DSSEv1 ${STATEMENT_TYPE.length} ${STATEMENT_TYPE} ${payload.length} `
  return {
    digest,
    signedBytes: Buffer.concat([Buffer.from(header), payload]),
    signature: Buffer.from(envelope.signatures[0].sig, 'base64'),
  }
}
