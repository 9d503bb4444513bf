/** Downloads and uploads the signatures of one image in a registry. */
import type { Clock } from '../../base/clock.ts'
import { isSameSignature, signaturesOf } from '../oci/cosign-signature.ts'
import type { ImageSignature } from '../oci/cosign-signature.ts'
import { isDigest, sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import type { Descriptor } from '../oci/oci-document.ts'
import type { Repository } from '../registry/registry-client.ts'
import { bytesBody } from '../registry/registry-session.ts'
import { Retries } from '../registry/retry.ts'
import { uploadBlob } from '../registry/upload.ts'
import {
  bundleArtifact,
  decodeLayers,
  decodeReferrers,
  isBundle,
  possibleBundles,
  readSignatures,
  referrersIndex,
  referrersTag,
  simpleArtifact,
  simpleSignaturesTag,
  unlessMissing,
} from './signature-manifests.ts'
import type { Artifact, Entry } from './signature-manifests.ts'

/** The time limit for retrying one request. */
const RETRY_MS = 3_000

interface Referrers {
  readonly entries: readonly Entry[]
  /** Whether the registry lacks the referrers API, so that clients must maintain the list. */
  readonly isTagged: boolean
}

/** Each method throws PERMISSION_DENIED, UNAVAILABLE or ABORTED if a request fails. */
export class RegistrySignatures {
  readonly #clock: Clock
  readonly #repository: Repository
  readonly #digest: Digest
  readonly #signal: AbortSignal

  constructor(
    { clock, repository }: { readonly clock: Clock; readonly repository: Repository },
    { digest, signal }: { readonly digest: Digest; readonly signal: AbortSignal },
  ) {
    this.#clock = clock
    this.#repository = repository
    this.#digest = digest
    this.#signal = signal
  }

  /**
   * Downloads one format after the other, so that a failure in the second does not lose the first.
   * @yields the signatures in each format
   */
  async *download(): AsyncGenerator<readonly ImageSignature[], void> {
    yield await this.#read(await this.#layers(simpleSignaturesTag(this.#digest)))
    yield await this.#readBundles(await this.#referrers())
  }

  /** Adds the signatures that the registry lacks, and keeps those that it has. */
  async upload(signatures: readonly ImageSignature[], subject: Descriptor): Promise<void> {
    const simple = signatures.filter((signature) => !isBundle(signature))
    if (simple.length > 0) await this.#uploadSimple(simple)
    const bundles = signatures.filter(isBundle)
    if (bundles.length > 0) await this.#uploadBundles(bundles, subject)
  }

  async #uploadSimple(signatures: readonly ImageSignature[]): Promise<void> {
    const tag = simpleSignaturesTag(this.#digest)
    const layers = await this.#layers(tag)
    const missing = without(signatures, await this.#read(layers))
    if (missing.length > 0) await this.#putArtifact(simpleArtifact(missing, layers), tag)
  }

  async #uploadBundles(signatures: readonly ImageSignature[], subject: Descriptor): Promise<void> {
    const referrers = await this.#referrers()
    const missing = without(signatures, await this.#readBundles(referrers))
    const artifacts = missing.map((signature) => bundleArtifact(signature, subject))
    for (const artifact of artifacts) await this.#putArtifact(artifact, sha256(artifact.manifest))
    if (artifacts.length === 0 || !referrers.isTagged) return
    const index = referrersIndex(artifacts, referrers.entries)
    await this.#putDocument(referrersTag(this.#digest), MEDIA_TYPES.index, index)
  }

  async #referrers(): Promise<Referrers> {
    const listed = await this.#retry(() => this.#repository.referrers(this.#digest, this.#signal))
    const entries = listed && decodeReferrers(listed)
    if (entries !== undefined) return { entries, isTagged: false }
    const tagged = await this.#document(referrersTag(this.#digest))
    return { entries: (tagged && decodeReferrers(tagged)) ?? [], isTagged: true }
  }

  async #readBundles({ entries }: Referrers): Promise<readonly ImageSignature[]> {
    const signatures: ImageSignature[] = []
    for (const { digest } of possibleBundles(entries)) {
      signatures.push(...(await this.#read((await this.#layers(digest)).slice(0, 1))))
    }
    return signatures
  }

  async #read(layers: readonly Entry[]): Promise<readonly ImageSignature[]> {
    const readBlob = (digest: Digest): Promise<Uint8Array> =>
      this.#retry(() => this.#repository.fetchSmallBlob(digest, this.#signal))
    return signaturesOf(this.#digest, await readSignatures(layers, readBlob))
  }

  async #layers(reference: string): Promise<readonly Entry[]> {
    const manifest = await this.#document(reference)
    return (manifest && decodeLayers(manifest)) ?? []
  }

  async #document(reference: string): Promise<Uint8Array | undefined> {
    const [repository, signal] = [this.#repository, this.#signal]
    // Most images have no signatures. Unlike a GET, a HEAD is exempt from Docker Hub's pull limit.
    const isAbsent =
      !isDigest(reference) && (await this.#retry(() => repository.lacksManifest(reference, signal)))
    if (isAbsent) return undefined
    const request = this.#retry(() => repository.manifest(reference, signal))
    return (await unlessMissing(request))?.bytes
  }

  async #putArtifact({ manifest, blobs }: Artifact, reference: string): Promise<void> {
    const components = { clock: this.#clock, repository: this.#repository, onStep: () => undefined }
    for (const blob of blobs) {
      const upload = { digest: sha256(blob), size: blob.length, mountFrom: undefined }
      const content = { read: () => ReadableStream.from([blob]) }
      await uploadBlob({ ...components, content }, upload, this.#signal)
    }
    await this.#putDocument(reference, MEDIA_TYPES.manifest, manifest)
  }

  async #putDocument(reference: string, mediaType: string, bytes: Uint8Array): Promise<void> {
    const headers = { 'Content-Type': mediaType }
    const request = { method: 'PUT', headers, body: bytesBody(bytes), signal: this.#signal }
    await this.#retry(() => this.#repository.send(`manifests/${reference}`, request))
  }

  /** Unlike `Repository.failover`, this never moves on from a mirror that has no signatures. */
  #retry<T>(request: () => Promise<T>): Promise<T> {
    return new Retries(this.#clock, { limitMs: RETRY_MS, signal: this.#signal }).run(request)
  }
}

function without(
  signatures: readonly ImageSignature[],
  others: readonly ImageSignature[],
): readonly ImageSignature[] {
  return signatures.filter((one) => !others.some((other) => isSameSignature(one, other)))
}
