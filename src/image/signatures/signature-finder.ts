/**
 * Finds an image's signatures on this node, then on its peers, and then in its registry.
 *
 * A search ends only when it has found a trusted signature, and its failures are not remembered.
 * No response can therefore hide a valid signature, and one that is added later is found.
 */
import { deadline } from '../../base/deadline.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { ReadWriteLock } from '../../base/read-write-lock.ts'
import type { Retention } from '../gc/retention.ts'
import { SIGNATURES_MAX, isSameSignature, signaturesOf } from '../oci/cosign-signature.ts'
import type { ImageSignature } from '../oci/cosign-signature.ts'
import { isDigest, type Digest } from '../oci/digest.ts'
import type { PeerFetcher } from '../peers/peer-fetcher.ts'
import type {
  FoundSignatures,
  ImagePullPolicy,
  LookupOptions,
  SignatureQuery,
} from '../interfaces.ts'
import type { Registries } from '../registry/registries.ts'
import type { Repository } from '../registry/registry-client.ts'
import { abortError } from '../single-flight.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import type { SignatureRank } from './ranking.ts'
import { RegistrySignatures } from './registry-signatures.ts'
import { countSignatures } from './signature-manifests.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** The time limit for each registry or mirror. `service create` waits for the search. */
const REGISTRY_TIMEOUT_MS = 20_000

export interface FinderComponents extends ClockAndLog {
  readonly parts: Pick<ImageStorage, 'signatures'>
  readonly lock: ReadWriteLock
  readonly retention: Pick<Retention, 'onUse'>
  readonly policy: Pick<ImagePullPolicy, 'decide'>
  readonly fetcher: PeerFetcher | undefined
  readonly registries: Registries | undefined
}

interface Search {
  readonly digest: Digest
  readonly isTrusted: SignatureQuery['isTrusted']
  readonly signal: AbortSignal
  /** Some of the untrusted signatures, for error messages. */
  readonly others: ImageSignature[]
  readonly problems: string[]
  /** Set for a pull, which must not wait long for signatures that most images do not have. */
  readonly isOptional?: boolean
  isIncomplete?: boolean
  trusted?: ImageSignature
}

export class SignatureFinder {
  readonly #components: FinderComponents

  constructor(components: FinderComponents) {
    this.#components = components
  }

  async find(
    reference: string,
    options: SignatureQuery & LookupOptions & { readonly signal: AbortSignal },
  ): Promise<FoundSignatures> {
    const { digest, isTrusted, signal } = options
    if (!isDigest(digest)) return { signatures: [], problems: [] }
    const search: Search = { digest, isTrusted, signal, others: [], problems: [] }
    examine(search, await this.#components.parts.signatures.read(digest))
    if (search.trusted === undefined) await this.#searchPeers(search)
    if (search.trusted === undefined) await this.#searchRegistries(reference, search, options)
    const { trusted, others, problems, isIncomplete = false } = search
    if (trusted === undefined) return { signatures: others, problems, isIncomplete }
    await this.#keep(digest, [trusted], 'verified')
    return { signatures: [trusted, ...others], problems: [] }
  }

  /** Returns the signatures of this node and its peers, for a client that verifies them itself. */
  async gather(digest: Digest, signal: AbortSignal): Promise<readonly ImageSignature[]> {
    await this.#searchPeers({ digest, signal, isTrusted: () => false, others: [], problems: [] })
    return await this.#components.parts.signatures.read(digest)
  }

  /** Stores the signatures that a peer has sent along with an image. */
  async keepFromPeer(digest: Digest, values: readonly unknown[]): Promise<void> {
    await this.#keep(digest, signaturesOf(digest, values.slice(0, SIGNATURES_MAX)), 'peer')
  }

  /** Fetches the signatures of an image that a user pulls. Returns the lines to print. */
  async pull(repository: Repository, digest: Digest, signal: AbortSignal): Promise<string[]> {
    const search: Search = { digest, signal, isTrusted: () => false, others: [], problems: [] }
    await this.#searchRepository(repository, { ...search, isOptional: true })
    const { others, problems } = search
    return [
      ...(others.length > 0 ? [`Pulled ${countSignatures(others.length)}`] : []),
      ...problems.map((problem) => `Warning: cannot look for cosign signatures: ${problem}`),
    ]
  }

  /**
   * Stores signatures. If this node does not have their image, they expire like an unused image.
   * @throws STORAGE_FULL
   */
  async add(
    digest: Digest,
    signatures: readonly ImageSignature[],
    rank: SignatureRank,
  ): Promise<void> {
    if (signatures.length === 0) return
    const { parts, lock, retention } = this.#components
    retention.onUse(digest)
    await lock.shared(() => parts.signatures.add(digest, signatures, rank))
  }

  async #searchPeers(search: Search): Promise<void> {
    const { digest, signal } = search
    const received: ImageSignature[] = []
    const { fetcher } = this.#components
    const unreachable = fetcher?.unreachableCount ?? 0
    const failures = await fetcher?.searchSignatures(digest, signal, (values) => {
      const signatures = signaturesOf(digest, values.slice(0, SIGNATURES_MAX))
      examine(search, signatures)
      addDistinct(received, signatures)
      return search.trusted !== undefined
    })
    await this.#keep(digest, received, 'peer')
    const [failure] = failures ?? []
    if (failure !== undefined) search.problems.push(`a node did not answer: ${errorText(failure)}`)
    if (unreachable > 0) {
      search.problems.push(
        `${unreachable} ${unreachable === 1 ? 'node is' : 'nodes are'} unreachable`,
      )
    }
    if (unreachable > 0 || failures?.some(isTemporary)) search.isIncomplete = true
  }

  async #searchRegistries(
    reference: string,
    search: Search,
    { lookup, credentials }: LookupOptions,
  ): Promise<void> {
    const { policy, registries } = this.#components
    const pinned = `${reference.replace(/@.*/, '')}@${search.digest}`
    const { sources } = policy.decide(pinned, lookup)
    if (sources === 'none' || registries === undefined) return
    const options = { credentials, isMirrorOnly: sources === 'mirrors' }
    for (const repository of registries.repositories(pinned, options)) {
      await this.#searchRepository(repository, search)
      if (search.trusted !== undefined) return
    }
  }

  async #searchRepository(repository: Repository, search: Search): Promise<void> {
    const { clock } = this.#components
    const { digest, isOptional = false } = search
    using limit = deadline(clock, REGISTRY_TIMEOUT_MS, repository.host, search.signal)
    const options = { digest, isOptional, signal: limit.signal }
    const remote = new RegistrySignatures({ clock, repository }, options)
    try {
      for await (const signatures of remote.download()) {
        examine(search, signatures)
        await this.#keep(digest, signatures, 'direct')
        if (search.trusted !== undefined) return
      }
    } catch (error) {
      if (search.signal.aborted) throw abortError('signatures', search.signal)
      if (!isSwarmError(error)) throw error
      search.problems.push(error.message.replace(`${repository.config.subject}: `, ''))
      if (isTemporary(error)) search.isIncomplete = true
    }
  }

  async #keep(
    digest: Digest,
    signatures: readonly ImageSignature[],
    rank: SignatureRank,
  ): Promise<void> {
    try {
      await this.add(digest, signatures, rank)
    } catch (error) {
      // A manager with a full disk can still admit services.
      if (!isSwarmError(error, 'STORAGE_FULL')) throw error
      this.#components.log.warn({ image: digest, err: error }, 'failed to store signatures')
    }
  }
}

function isTemporary(error: unknown): boolean {
  return isSwarmError(error, 'UNAVAILABLE', 'TIMED_OUT')
}

function examine(search: Search, signatures: readonly ImageSignature[]): void {
  if (search.trusted !== undefined) return
  const trusted = signatures.find(search.isTrusted)
  if (trusted === undefined) addDistinct(search.others, signatures)
  else search.trusted = trusted
}

function addDistinct(list: ImageSignature[], signatures: readonly ImageSignature[]): void {
  for (const signature of signatures) {
    const isKnown = list.some((other) => isSameSignature(other, signature))
    if (!isKnown && list.length < SIGNATURES_MAX) list.push(signature)
  }
}
