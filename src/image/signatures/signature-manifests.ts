/**
 * Converts between signatures and the OCI manifests that carry them in registries.
 *
 * - Simple signatures are the layers of one manifest, under the tag `sha256-HEX.sig`.
 * - Each bundle has its own manifest, whose `subject` is the image. A registry lists these as the
 *   image's referrers. If it cannot, clients maintain that list under the tag `sha256-HEX`.
 *
 * Only the layers are signed, so nodes keep those and write new manifests when they need them.
 * Source: OCI distribution-spec 1.1, "Listing Referrers" and "Referrers Tag Schema".
 */
import * as z from 'zod'
import { ignoreCode } from '../../base/errors.ts'
import {
  SIGNATURE_BYTES_MAX,
  SIGNATURE_PREDICATE,
  decodeSignature,
  tryDecodeJson,
  type ImageSignature,
} from '../oci/cosign-signature.ts'
import { digestHex, isDigest, sha256, type Digest } from '../oci/digest.ts'
import { MEDIA_TYPES, SIGNATURE_TYPES, type Descriptor } from '../oci/oci-document.ts'
import { encodeJson } from '../../base/json.ts'

/** The most layers or referrers that are examined in one document. The newest ones come last. */
const ENTRIES_MAX = 64
const EMPTY_TYPE = 'application/vnd.oci.empty.v1+json'
const PREDICATE_ANNOTATION = 'dev.sigstore.bundle.predicateType'
const BUNDLE_ANNOTATIONS = {
  'dev.sigstore.bundle.content': 'dsse-envelope',
  [PREDICATE_ANNOTATION]: SIGNATURE_PREDICATE,
}

/** Unknown fields are kept, because other clients' entries are written back to the registry. */
const entrySchema = z.looseObject({
  mediaType: z.string(),
  digest: z.custom<Digest>(isDigest),
  size: z.int().nonnegative(),
  artifactType: z.string().optional(),
  annotations: z.record(z.string(), z.string()).nullish(),
})
const manifestSchema = z.object({ layers: z.array(entrySchema) })
const indexSchema = z.object({ manifests: z.array(entrySchema).nullable() })

/** A layer of a manifest, or an entry of an index. */
export type Entry = z.infer<typeof entrySchema>

/** A manifest, and the blobs that must be available before it is. */
export interface Artifact {
  readonly manifest: Uint8Array
  readonly blobs: readonly Uint8Array[]
}

export function referrersTag(digest: Digest): string {
  return `sha256-${digestHex(digest)}`
}

export function simpleSignaturesTag(digest: Digest): string {
  return `${referrersTag(digest)}.sig`
}

export function countSignatures(count: number): string {
  return `${count} cosign ${count === 1 ? 'signature' : 'signatures'}`
}

export function isBundle({ mediaType }: Pick<ImageSignature, 'mediaType'>): boolean {
  return mediaType === SIGNATURE_TYPES.bundle
}

/** Returns undefined if the document is not a manifest. */
export function decodeLayers(manifest: Uint8Array): readonly Entry[] | undefined {
  return tryDecodeJson(manifestSchema, manifest)?.layers
}

export function decodeConfigDigest(manifest: Uint8Array): Digest | undefined {
  return tryDecodeJson(z.object({ config: entrySchema }), manifest)?.config.digest
}

/** Returns undefined if the document is not an index. */
export function decodeReferrers(index: Uint8Array): readonly Entry[] | undefined {
  const decoded = tryDecodeJson(indexSchema, index)
  return decoded && (decoded.manifests ?? [])
}

/** Selects the referrers that may be signatures. Some clients list the config's type for them. */
export function possibleBundles(referrers: readonly Entry[]): readonly Entry[] {
  return referrers
    .filter(
      ({ artifactType: type }) => !type || [EMPTY_TYPE, SIGNATURE_TYPES.bundle].includes(type),
    )
    .filter(({ annotations }) =>
      [undefined, SIGNATURE_PREDICATE].includes(annotations?.[PREDICATE_ANNOTATION]),
    )
    .slice(-ENTRIES_MAX)
}

/** Reads the signatures among a manifest's layers, and skips other and missing layers. */
export async function readSignatures(
  layers: readonly Entry[],
  readBlob: (digest: Digest) => Promise<Uint8Array>,
): Promise<ImageSignature[]> {
  const types: readonly string[] = Object.values(SIGNATURE_TYPES)
  const readText = async (digest: Digest): Promise<string> => {
    const bytes = await readBlob(digest).catch(ignoreCode('NOT_FOUND'))
    return bytes && bytes.length <= SIGNATURE_BYTES_MAX ? Buffer.from(bytes).toString() : ''
  }
  // Simple signatures of one image usually share their payload.
  const contents = new Map<Digest, string>()
  const signatures: ImageSignature[] = []
  for (const { mediaType, digest, size, annotations } of layers.slice(-ENTRIES_MAX)) {
    if (!types.includes(mediaType) || size > SIGNATURE_BYTES_MAX) continue
    const content = contents.get(digest) ?? (await readText(digest))
    contents.set(digest, content)
    const signature = decodeSignature({ mediaType, content, annotations: annotations ?? {} })
    if (signature !== undefined) signatures.push(signature)
  }
  return signatures
}

/** Builds the manifest for `sha256-HEX.sig`, with `signatures` after any existing layers. */
export function simpleArtifact(
  signatures: readonly ImageSignature[],
  existing: readonly Entry[] = [],
): Artifact {
  const layers = [...existing, ...signatures.map(toLayer)]
  const rootfs = { type: 'layers', diff_ids: layers.map(({ digest }) => digest) }
  const config = encodeJson({ architecture: '', os: '', config: {}, rootfs })
  return toArtifact({ config: describe(MEDIA_TYPES.config, config), layers }, config, signatures)
}

export function bundleArtifact(signature: ImageSignature, subject: Descriptor): Artifact {
  const config = encodeJson({})
  const fields = {
    artifactType: SIGNATURE_TYPES.bundle,
    config: describe(EMPTY_TYPE, config),
    layers: [toLayer(signature)],
    subject,
    annotations: BUNDLE_ANNOTATIONS,
  }
  return toArtifact(fields, config, [signature])
}

/** Builds a list of referrers, with `bundles` after any existing entries. */
export function referrersIndex(
  bundles: readonly Artifact[],
  existing: readonly Entry[] = [],
): Uint8Array {
  const added = bundles.map(({ manifest }) => ({
    ...describe(MEDIA_TYPES.manifest, manifest),
    artifactType: SIGNATURE_TYPES.bundle,
    annotations: BUNDLE_ANNOTATIONS,
  }))
  const manifests = [...existing, ...added]
  return encodeJson({ schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests })
}

export function describe(mediaType: string, bytes: Uint8Array): Descriptor {
  return { mediaType, digest: sha256(bytes), size: bytes.length }
}

function toArtifact(
  fields: object,
  config: Uint8Array,
  signatures: readonly ImageSignature[],
): Artifact {
  const contents = new Set(signatures.map(({ content }) => content))
  return {
    manifest: encodeJson({ schemaVersion: 2, mediaType: MEDIA_TYPES.manifest, ...fields }),
    blobs: [config, ...[...contents].map((content) => Buffer.from(content))],
  }
}

function toLayer({ mediaType, content, annotations }: ImageSignature): Descriptor {
  const layer = describe(mediaType, Buffer.from(content))
  return Object.keys(annotations).length === 0 ? layer : { ...layer, annotations }
}
