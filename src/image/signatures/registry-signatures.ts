/** Downloads and uploads the signatures of one image in a registry. */
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { ignoreCode, isSwarmError } from '../../base/errors.ts'
import { isSameSignature, signaturesOf, type ImageSignature } from '../oci/cosign-signature.ts'
import { isDigest, sha256, type Digest } from '../oci/digest.ts'
import { MEDIA_TYPES, type Descriptor } from '../oci/oci-document.ts'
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
} from './signature-manifests.ts'
import type { Artifact, Entry } from './signature-manifests.ts'

/** The time limit for retrying one request. */
const RETRY_MS = 3_000
/** The time limit for asking whether an image has signatures, if nothing depends on the answer. */
const OPTIONAL_TIMEOUT_MS = 2_000

interface Options {
  readonly digest: Digest
  readonly signal: AbortSignal
  /** If true, requests get little time and no retry until the registry lists a signature. */
  readonly isOptional?: boolean
}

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
  #isOptional: boolean

  constructor(
    { clock, repository }: { readonly clock: Clock; readonly repository: Repository },
    { digest, signal, isOptional = false }: Options,
  ) {
    this.#clock = clock
    this.#repository = repository
    this.#digest = digest
    this.#signal = signal
    this.#isOptional = isOptional
  }

  /**
   * Downloads one format after the other, so that a failure in one does not hide the other.
   * @yields the signatures in each format
   */
  async *download(): AsyncGenerator<readonly ImageSignature[], void> {
    let failure: Error | undefined
    try {
      yield await this.#read(await this.#layers(simpleSignaturesTag(this.#digest)))
    } catch (error) {
      if (!isSwarmError(error) || error.code === 'TIMED_OUT' || this.#signal.aborted) throw error
      failure = error
    }
    yield await this.#readBundles(await this.#referrers())
    if (failure !== undefined) throw failure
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
    const listed = await this.#request((signal) => this.#repository.referrers(this.#digest, signal))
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
    if (layers.length > 0) this.#isOptional = false
    const readBlob = (digest: Digest): Promise<Uint8Array> =>
      this.#request((signal) => this.#repository.fetchSmallBlob(digest, signal))
    return signaturesOf(this.#digest, await readSignatures(layers, readBlob))
  }

  async #layers(reference: string): Promise<readonly Entry[]> {
    const manifest = await this.#document(reference)
    return (manifest && decodeLayers(manifest)) ?? []
  }

  async #document(reference: string): Promise<Uint8Array | undefined> {
    const repository = this.#repository
    // Most images have no signatures. Unlike a GET, a HEAD is exempt from Docker Hub's pull limit.
    const isAbsent =
      !isDigest(reference) &&
      (await this.#request((signal) => repository.lacksManifest(reference, signal)))
    if (isAbsent) return undefined
    const request = this.#request((signal) => repository.manifest(reference, signal))
    return (await request.catch(ignoreCode('NOT_FOUND')))?.bytes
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
    const request = { method: 'PUT', headers, body: bytesBody(bytes) }
    await this.#request((signal) =>
      this.#repository.send(`manifests/${reference}`, { ...request, signal }),
    )
  }

  /** Unlike `Repository.failover`, this never moves on from a mirror that has no signatures. */
  async #request<T>(send: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const signal = this.#signal
    if (this.#isOptional) {
      using limit = deadline(this.#clock, OPTIONAL_TIMEOUT_MS, this.#repository.host, signal)
      return await send(limit.signal)
    }
    return await new Retries(this.#clock, { limitMs: RETRY_MS, signal }).run(() => send(signal))
  }
}

function without(
  signatures: readonly ImageSignature[],
  others: readonly ImageSignature[],
): readonly ImageSignature[] {
  return signatures.filter((one) => !others.some((other) => isSameSignature(one, other)))
}
