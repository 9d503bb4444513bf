/** Accepts and serves signatures in the built-in registry, so that cosign works against it. */
import { SwarmError } from '../../base/errors.ts'
import type { ReadOptions } from '../endpoint/interfaces.ts'
import { SIGNATURE_BYTES_MAX, readClaim, type ImageSignature } from '../oci/cosign-signature.ts'
import type { Digest } from '../oci/digest.ts'
import { MEDIA_TYPES, detectMediaType } from '../oci/oci-document.ts'
import { signedDigestOf } from '../oci/signature-documents.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import type { SignatureFinder } from './signature-finder.ts'
import {
  bundleArtifact,
  decodeConfigDigest,
  decodeLayers,
  describe,
  isBundle,
  readSignatures,
  referrersIndex,
  simpleArtifact,
  type Artifact,
} from './signature-manifests.ts'

interface Components {
  readonly parts: Pick<ImageStorage, 'content' | 'signatures'>
  readonly finder: SignatureFinder
  /** The blobs that clients have pushed or may download. */
  readonly blobs: {
    readonly has: (digest: Digest) => boolean
    readonly read: (digest: Digest) => Promise<Uint8Array>
    /** Keeps a blob available for a while. */
    readonly offer: (bytes: Uint8Array) => void
    /** Hands a pushed blob over to garbage collection. */
    readonly release: (digest: Digest) => Promise<unknown>
  }
}

export class EndpointSignatures {
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
  }

  /** Returns the manifest for the tag `sha256-HEX.sig`, or undefined if it would be empty. */
  async simpleManifest(digest: Digest, options: ReadOptions): Promise<Uint8Array | undefined> {
    const signatures = (await this.#find(digest, options)).filter((one) => !isBundle(one))
    if (signatures.length === 0) return undefined
    const artifact = simpleArtifact(signatures)
    this.#offer(artifact)
    return artifact.manifest
  }

  /** Returns the index of an image's bundles. */
  async referrers(digest: Digest, options: ReadOptions): Promise<Uint8Array> {
    const { content } = this.#components.parts
    const bundles = (await this.#find(digest, options)).filter(isBundle)
    const bytes = bundles.length > 0 && content.has(digest) && (await content.document(digest))
    // A client that asks by digest does not need the image, so this node may not have it.
    const subject = bytes
      ? describe(detectMediaType(bytes, `manifest ${digest}`), bytes)
      : { mediaType: MEDIA_TYPES.manifest, digest, size: 0 }
    const artifacts = bundles.map((bundle) => bundleArtifact(bundle, subject))
    for (const artifact of artifacts) this.#offer(artifact)
    return referrersIndex(artifacts)
  }

  /**
   * Stores the signatures in a pushed manifest, and returns the digest that they sign. A list of
   * referrers is only acknowledged, because its manifests were pushed before it.
   * @throws INVALID_ARGUMENT, NOT_FOUND (a blob is missing), STORAGE_FULL
   */
  async accept(bytes: Uint8Array, reference: string): Promise<Digest | undefined> {
    const { blobs, finder } = this.#components
    const layers = decodeLayers(bytes)
    if (layers === undefined && detectMediaType(bytes, 'manifest') === MEDIA_TYPES.index)
      return undefined
    const missing = layers?.find(({ digest }) => !blobs.has(digest))
    if (missing !== undefined) {
      throw new SwarmError('NOT_FOUND', `blob ${missing.digest}: not found; push it first`)
    }
    const signatures = await readSignatures(layers ?? [], blobs.read)
    const [subject, ...others] = new Set(signatures.map((one) => readClaim(one)?.digest))
    if (subject === undefined || signatures.length !== layers?.length) {
      const kept = `only cosign signatures of up to ${SIGNATURE_BYTES_MAX >> 10} KiB are stored`
      throw invalid(`${kept}, not attestations or other artifacts`)
    }
    if (others.length > 0 || subject !== (signedDigestOf(reference) ?? subject)) {
      throw invalid('contains a signature of another image')
    }
    await finder.add(subject, signatures, 'direct')
    // The client may read the manifest back, and another one may be pushing the same payload.
    this.#offer({ manifest: bytes, blobs: signatures.map(({ content }) => Buffer.from(content)) })
    for (const { digest } of layers) await blobs.release(digest)
    const config = decodeConfigDigest(bytes)
    if (config !== undefined) await blobs.release(config)
    return subject
  }

  #find(digest: Digest, { signal, isLocal }: ReadOptions): Promise<readonly ImageSignature[]> {
    const { parts, finder } = this.#components
    return isLocal ? parts.signatures.read(digest) : finder.gather(digest, signal)
  }

  #offer({ manifest, blobs }: Artifact): void {
    for (const bytes of [...blobs, manifest]) this.#components.blobs.offer(bytes)
  }
}

function invalid(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `manifest: ${reason}`)
}
