/**
 * Obtains service images that no node has yet. A registry resolves the name, one node pulls the
 * image, and the other nodes fetch it from that node.
 *
 * To elect the puller, each node that needs the image draws a random ticket and queries the others.
 * A node that is already pulling wins; otherwise the lowest ticket does. Two nodes may both pull if
 * links are down or a pull outlasts the others' timeout, which only wastes bandwidth. Nodes that
 * have no link to each other compare their tickets through a hub (`pull-arbiter.ts`).
 *
 * A node draws no ticket if it may not pull (`pull-policy.ts`), or if it failed to reach the
 * registry and still cannot. Otherwise such nodes could alternate and lock out one that can.
 *
 * A node at a site draws a high ticket, so that the image is not uploaded from there if another
 * node can pull it. It also needs the site's permit, so a site pulls once after the timeout.
 */
import { assert } from '../../base/assert.ts'
import { backoffMs } from '../../base/backoff.ts'
import { deadline } from '../../base/deadline.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { imageNotFound } from '../../formats/missing-image.ts'
import type { Digest } from '../oci/digest.ts'
import { fetchImage, type FetchContext, type ImageSource } from '../image-fetch.ts'
import type { Resolution, NameLookup } from '../name-lookup.ts'
import { PeerDeniedError } from '../peers/peer-denied-error.ts'
import type { PeerFetcher } from '../peers/peer-fetcher.ts'
import { METHODS, TICKET_RANGE } from '../peers/peer-protocol.ts'
import type { ImagePullPolicy, PullDecision } from '../policy-interfaces.ts'
import type { ImagePeers, LookupOptions, ProgressHandler } from '../interfaces.ts'
import { tryParseReference } from '../oci/reference.ts'
import { ownSite, placeRank } from '../sites/source-ranks.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { TagTarget } from '../storage/tag-table.ts'
import { HUB_HOST } from './endpoints.ts'
import { PullArbiter } from './pull-arbiter.ts'
import { RejectedLookups } from './rejected-lookups.ts'
import { declaredVolumes } from '../oci/image-tree.ts'
import { remoteConfig, remotePlatforms, type Registries, type RemoteImage } from './registries.ts'
import { UnreachableError } from './registry-errors.ts'
import { RegistrySource } from './registry-source.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Backoff while another node is pulling the image. */
const MIN_BACKOFF_MS = 500
const MAX_BACKOFF_MS = 10_000
/** How long a node waits for another one to pull, so that a stuck pull cannot block it forever. */
export const PEER_PULL_TIMEOUT_MS = 5 * 60_000
/** Registry timeout when a node already has a possibly stale answer to fall back on. */
const REFRESH_TIMEOUT_MS = 2_000

/** Nodes at sites draw from the highest tickets, in one band of this size for each rank. */
const TICKET_BAND = 2 ** 20
const TICKET_BANDS = 16

const NEVER_ABORTED = new AbortController().signal

export interface ServiceImageComponents extends BaseComponents {
  /** Undefined if there are no other nodes. The same applies to {@link fetcher}. */
  readonly peers: ImagePeers | undefined
  readonly fetcher: PeerFetcher | undefined
  readonly parts: { readonly content: ContentStore }
  readonly lookup: NameLookup
  readonly policy: Pick<ImagePullPolicy, 'decide'>
  /** Undefined if the node never contacts a registry. */
  readonly registries: Registries | undefined
}

/** The context for fetching a service's image, including its registry credentials. */
export interface ServiceFetch extends Omit<FetchContext, 'source'>, Omit<LookupOptions, 'signal'> {
  /** Disposed of once the image is unpacked. A pull counts as running until then. */
  readonly untilUnpacked?: DisposableStack
}

/** `isOnNoNode` is false if a node that may have the image has failed to answer or to send it. */
type FindOptions = LookupOptions & { readonly isOnNoNode?: boolean }

interface Ticket {
  readonly number: number
  /** Whether this node has queried the others and won the right to pull. */
  hasWon: boolean
  /** Whether this node has left the pull to a peer with a lower ticket. */
  hasYielded: boolean
}

export class ServiceImages {
  readonly #components: ServiceImageComponents
  readonly #tickets = new Map<Digest, Ticket>()
  /** The registries that the last lookup could not reach. Undefined stands for Docker Hub. */
  readonly #unreachable = new Set<string | undefined>()
  readonly #rejected: RejectedLookups

  constructor(components: ServiceImageComponents) {
    this.#components = components
    this.#rejected = new RejectedLookups(components.clock)
    const { peers } = components
    if (peers === undefined) return
    const arbiter = new PullArbiter({ ...components, peers })
    peers.handle(METHODS.pulling, async (request, nodeId) => {
      if (this.#hasPriority(request.digest, request.ticket)) return true
      return request.needsArbiter === true && (await arbiter.isOutranked(nodeId, request))
    })
  }

  /**
   * Like `NameLookup.resolveTarget`, but falls back to a registry if no node knows the reference.
   */
  async resolveTarget(reference: string, options: LookupOptions = {}): Promise<TagTarget> {
    const { lookup, policy } = this.#components
    try {
      return await lookup.resolveTarget(reference, options.signal)
    } catch (error) {
      if (!isMissing(error)) throw error
      const decision = policy.decide(reference, options.lookup)
      if (!this.#mayPull(decision)) throw withReason(reference, error, decision)
      const isOnNoNode = error.code === 'NOT_FOUND'
      const { manifest } = await this.#find(reference, decision, { ...options, isOnNoNode })
      return { digest: manifest.digest, generation: 0 }
    }
  }

  /**
   * Like `NameLookup.resolve`, but queries a registry if no node knows the reference. It also does
   * so if the name was never assigned on a node, but only learned by fetching the image.
   * @throws the registry's error if no node has an answer
   */
  async resolve(reference: string, options: LookupOptions): Promise<Resolution | undefined> {
    const { lookup, policy, clock, log } = this.#components
    const { signal = NEVER_ABORTED } = options
    const decision = policy.decide(reference, options.lookup)
    const mayPull = this.#mayPull(decision)
    const swarmResult = await lookup.resolve(reference, signal).catch((error: unknown) => {
      if (mayPull && isMissing(error)) return undefined
      throw error
    })
    if (!mayPull || swarmResult?.isLearned === false) return swarmResult
    if (swarmResult === undefined) {
      if (options.needsHolder === true) return undefined
      return await this.#resolveInRegistry(reference, decision, options)
    }
    using timeout = deadline(clock, REFRESH_TIMEOUT_MS, `image "${reference}"`, signal)
    try {
      return await this.#resolveInRegistry(reference, decision, {
        ...options,
        signal: timeout.signal,
      })
    } catch (error) {
      if (!isSwarmError(error) || signal.aborted) throw error
      log.debug({ image: reference, err: error }, 'failed to refresh name from registry')
      return swarmResult
    }
  }

  /** Asks the peers, and then a registry, which volumes a pinned image declares. */
  async volumes(reference: string, options: LookupOptions): Promise<readonly string[] | undefined> {
    const { fetcher, policy, log, parts } = this.#components
    const { signal = NEVER_ABORTED } = options
    const decision = policy.decide(reference, options.lookup)
    const mayPull = this.#mayPull(decision)
    const held = await fetcher?.resolve(reference, signal, mayPull).catch((error: unknown) => {
      if (isMissing(error)) return undefined
      throw error
    })
    if (held?.volumes !== undefined || !mayPull) return held?.volumes
    const found = await this.#find(reference, decision, options)
    const config = await remoteConfig({ log, content: parts.content }, found, signal)
    return config && declaredVolumes([{ config }])
  }

  /** Fetches the image for `fetch.host` from a node that has it, or else from a registry. */
  async fetch(reference: string, digest: Digest, fetch: ServiceFetch): Promise<void> {
    const { clock, policy } = this.#components
    const { signal } = fetch
    const isPinned = tryParseReference(reference)?.digest !== undefined
    const pinned = isPinned ? reference : `${reference}@${digest}`
    const deadlineMs = clock.monotonicMs() + PEER_PULL_TIMEOUT_MS
    for (let round = 0; ; round += 1) {
      const failure = await this.#tryPeers(digest, fetch, { mayBePulled: true })
      if (failure === undefined) return
      const decision = policy.decide(reference, fetch.lookup)
      const mayWait = clock.monotonicMs() < deadlineMs
      // After a broken transfer, advice about registries would mislead.
      const isOnNoNode = failure.code === 'NOT_FOUND'
      const missing = isOnNoNode ? withReason(reference, failure, decision) : failure
      const request = { ...fetch, isOnNoNode }
      const obstacle = this.#mayPull(decision)
        ? await this.#probe(pinned, decision, request)
        : missing
      if (obstacle === undefined) {
        const hasWon = await this.#drawTicket(digest, { signal, mayWait })
        if (hasWon) return await this.#pull(pinned, decision, { digest, fetch: request })
      } else if (!mayWait || (decision.sources === 'none' && decision.peersMayPull !== true)) {
        throw obstacle
      } else if (!(await this.#isPulledByPeer(digest, signal))) {
        // A peer may have finished its pull since it was asked for the image.
        if ((await this.#tryPeers(digest, fetch)) === undefined) return
        throw obstacle
      }
      const delayMs = backoffMs(round, { minMs: MIN_BACKOFF_MS, maxMs: MAX_BACKOFF_MS })
      await delay(clock, delayMs, signal)
    }
  }

  /** Fetches an image from peers. Returns the error if they do not have all of it. */
  async #tryPeers(
    digest: Digest,
    fetch: ServiceFetch,
    { mayBePulled = false } = {},
  ): Promise<SwarmError | undefined> {
    const { fetcher, peers } = this.#components
    if (fetcher === undefined) return imageNotFound(fetch.subject)
    const isAtSite = peers !== undefined && ownSite(peers) !== undefined
    const source = mayBePulled && isAtSite ? this.#withoutFreshBlobs(fetcher, digest) : fetcher
    try {
      await fetchImage({ ...fetch, source }, digest)
      return undefined
    } catch (error) {
      if (isMissing(error)) return error
      throw error
    }
  }

  /**
   * A node that is pulling has its layers as blobs first, and as chunks once it has unpacked them.
   * A site waits for the chunks, or else its nodes would fetch a layer once in each form.
   */
  #withoutFreshBlobs(fetcher: PeerFetcher, image: Digest): ImageSource {
    return {
      fetchDocument: (...request) => fetcher.fetchDocument(...request),
      fetchLayer: (...request) => fetcher.fetchLayer(...request),
      fetchBlob: async (digest, sizeBytes, signal) => {
        if (await this.#isPulledByPeer(image, signal))
          throw new SwarmError('UNAVAILABLE', `blob ${digest}: another node is still pulling it`)
        await fetcher.fetchBlob(digest, sizeBytes, signal)
      },
    }
  }

  #mayPull({ sources }: PullDecision): boolean {
    return sources !== 'none' && this.#components.registries !== undefined
  }

  /** If the registry was unreachable last time, asks it again and returns the error, if any. */
  async #probe(
    reference: string,
    decision: PullDecision,
    options: FindOptions,
  ): Promise<SwarmError | undefined> {
    if (!this.#unreachable.has(registryHost(reference))) return undefined
    try {
      await this.#find(reference, decision, options)
      return undefined
    } catch (error) {
      if (isMissing(error)) return error
      throw error
    }
  }

  async #find(
    reference: string,
    decision: PullDecision,
    { signal = NEVER_ABORTED, credentials, isRepeated, isOnNoNode = false }: FindOptions,
  ): Promise<RemoteImage> {
    const { registries } = this.#components
    assert(registries !== undefined, 'the caller has checked that this node may pull')
    const isMirrorOnly = decision.sources === 'mirrors'
    const host = registryHost(reference)
    try {
      const options = { signal, credentials, isMirrorOnly }
      const find = (): Promise<RemoteImage> => registries.findForService(reference, options)
      const key = JSON.stringify([reference, isMirrorOnly, credentials])
      const found = await (isRepeated === true ? this.#rejected.run(key, find) : find())
      this.#unreachable.delete(host)
      return found
    } catch (error) {
      if (isSwarmError(error, 'UNAVAILABLE')) this.#unreachable.add(host)
      if (error instanceof UnreachableError) throw error.forImage({ isOnNoNode })
      const isHub = !isMirrorOnly && host === undefined
      if (!isHub || !isSwarmError(error, 'PERMISSION_DENIED')) throw error
      // Docker Hub also denies access to repositories that do not exist. The image may yet be
      // loaded, so report it like any other missing image.
      const message =
        credentials === undefined
          ? `image "${reference}": not found on Docker Hub, or private; check the name, load or ` +
            'build the image on a manager, or log in and use --with-registry-auth'
          : `${error.message}; or check the name, or load or build the image on a manager`
      throw new SwarmError('NOT_FOUND', message)
    }
  }

  /** Pulls the image, and then gives up this node's ticket. */
  async #pull(
    reference: string,
    decision: PullDecision,
    { digest, fetch }: { readonly digest: Digest; readonly fetch: ServiceFetch & FindOptions },
  ): Promise<void> {
    using held = new DisposableStack()
    held.defer(() => this.#tickets.delete(digest))
    const permit = held.use(this.#components.fetcher?.joinPermit(digest))
    await permit?.wait(fetch.signal)
    // Peers may take a long time to send the layers that they have.
    permit?.setKept(true)
    // A peer may have finished its pull since it was asked for the image.
    if ((await this.#tryPeers(digest, fetch)) === undefined) return
    permit?.setKept(false)
    const { repository } = await this.#find(reference, decision, fetch)
    const { content, progress } = fetch
    const report = progress?.followRegistry(repository.host)
    const onStep: ProgressHandler = (step) => {
      if (step.progress !== undefined) permit?.onProgress()
      report?.(step)
    }
    const source = new RegistrySource({ ...this.#components, content, repository, onStep })
    await fetchImage({ ...fetch, source }, digest)
    this.#components.log.info({ image: reference, registry: repository.host }, 'image pulled')
    permit?.setKept(true)
    fetch.untilUnpacked?.use(held.move())
  }

  async #isPulledByPeer(digest: Digest, signal: AbortSignal): Promise<boolean> {
    // The highest ticket never makes a peer yield.
    const request = { digest, ticket: TICKET_RANGE }
    return (await this.#components.fetcher?.isPulledElsewhere(request, signal)) === true
  }

  /** Returns whether this node should pull. If so, its ticket is kept until the pull ends. */
  async #drawTicket(
    digest: Digest,
    { signal, mayWait }: { readonly signal: AbortSignal; readonly mayWait: boolean },
  ): Promise<boolean> {
    const { fetcher } = this.#components
    const ticket: Ticket = { number: this.#ticketNumber(), hasWon: false, hasYielded: false }
    this.#tickets.set(digest, ticket)
    try {
      const request = { digest, ticket: ticket.number }
      const isPulledElsewhere = (await fetcher?.isPulledElsewhere(request, signal)) === true
      ticket.hasWon = !mayWait || (!isPulledElsewhere && !ticket.hasYielded)
      return ticket.hasWon
    } finally {
      if (!ticket.hasWon) this.#tickets.delete(digest)
    }
  }

  #ticketNumber(): number {
    const { peers, random } = this.#components
    const place = peers && ownSite(peers)
    const firstBand = TICKET_RANGE - TICKET_BANDS * TICKET_BAND
    if (place === undefined) return random.integer(firstBand)
    return firstBand + placeRank(place) * TICKET_BAND + random.integer(TICKET_BAND)
  }

  /** Whether a peer with `peerTicket` must leave the pull to this node. */
  #hasPriority(digest: Digest, peerTicket: number): boolean {
    const localTicket = this.#tickets.get(digest)
    if (localTicket === undefined) return false
    if (localTicket.hasWon || localTicket.number <= peerTicket) return true
    localTicket.hasYielded = true
    return false
  }

  async #resolveInRegistry(
    reference: string,
    decision: PullDecision,
    options: LookupOptions,
  ): Promise<Resolution> {
    const found = await this.#find(reference, decision, options)
    const { digest, mediaType, bytes } = found.manifest
    const { log, parts } = this.#components
    const { signal = NEVER_ABORTED } = options
    const platforms = await remotePlatforms({ log, content: parts.content }, found, signal)
    const { host } = found.repository
    const source = host === HUB_HOST ? 'Docker Hub' : `the mirror ${host}`
    return {
      digest,
      platforms,
      isLearned: true,
      manifest: { mediaType, size: bytes.length },
      ...(registryHost(reference) === undefined && { source }),
    }
  }
}

/** Whether the error means that no responding node has the image. */
export function isMissing(error: unknown): error is SwarmError {
  return isSwarmError(error, 'NOT_FOUND', 'UNAVAILABLE')
}

/** Adds the reason why no registry was asked to the error for a missing image. */
function withReason(reference: string, error: SwarmError, { reason }: PullDecision): SwarmError {
  // If a peer has refused the image, advice about registries would mislead.
  if (reason === undefined || error instanceof PeerDeniedError) return error
  if (error.code === 'NOT_FOUND') return imageNotFound(`image "${reference}"`, reason)
  return new SwarmError(error.code, `${error.message}; ${reason}`)
}
