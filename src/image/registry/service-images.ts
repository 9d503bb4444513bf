/**
 * Obtains service images that no node has yet. A registry resolves the name, one node pulls the
 * image, and the other nodes fetch it from that node.
 *
 * To elect the puller, each node that needs the image draws a random ticket and queries the others.
 * A node that is already pulling wins; otherwise the lowest ticket does. Two nodes may both pull if
 * links are down or a pull outlasts the others' timeout, which only wastes bandwidth.
 */
import { backoffMs } from '../../base/backoff.ts'
import { deadline } from '../../base/deadline.ts'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { Digest } from '../oci/digest.ts'
import { fetchImage, notFound } from '../image-fetch.ts'
import type { FetchContext } from '../image-fetch.ts'
import type { Resolution, NameLookup } from '../name-lookup.ts'
import type { PeerFetcher } from '../peers/peer-fetcher.ts'
import { METHODS, decodeBody } from '../peers/peer-protocol.ts'
import type { ImagePeers, RegistryCredentials, RegistryOptions } from '../ports.ts'
import { parseReference } from '../oci/reference.ts'
import type { TagTarget } from '../storage/tag-table.ts'
import { remotePlatforms } from './registries.ts'
import type { Registries } from './registries.ts'
import { RegistrySource } from './registry-source.ts'

/** Backoff while another node is pulling the image. */
const MIN_BACKOFF_MS = 500
const MAX_BACKOFF_MS = 10_000
/** How long a node waits for another one to pull, so that a stuck pull cannot block it forever. */
export const PEER_PULL_TIMEOUT_MS = 5 * 60_000
/** Registry timeout when a node already has a possibly stale answer to fall back on. */
const REFRESH_TIMEOUT_MS = 2_000
const TICKET_RANGE = 2 ** 32

const NEVER_ABORTED = new AbortController().signal

export interface ServiceImageComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  /** Undefined if there are no other nodes. The same applies to {@link fetcher}. */
  readonly peers: ImagePeers | undefined
  readonly fetcher: PeerFetcher | undefined
  readonly lookup: NameLookup
  /** Undefined if the node never contacts a registry. */
  readonly registries: Registries | undefined
}

/** The context for fetching a service's image, including its registry credentials. */
export interface ServiceFetch extends Omit<FetchContext, 'source'> {
  readonly credentials: RegistryCredentials | undefined
}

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

  constructor(components: ServiceImageComponents) {
    this.#components = components
    components.peers?.handle(METHODS.pulling, (body) => {
      const { digest, ticket } = decodeBody('pullingRequest', body)
      return Promise.resolve(this.#hasPriority(digest, ticket))
    })
  }

  /**
   * Like `NameLookup.resolveTarget`, but falls back to a registry if no node knows the reference.
   */
  async resolveTarget(
    reference: string,
    { signal = NEVER_ABORTED, credentials }: RegistryOptions = {},
  ): Promise<TagTarget> {
    const { lookup, registries } = this.#components
    try {
      return await lookup.resolveTarget(reference, signal)
    } catch (error) {
      if (!isMissing(error) || registries?.canAutoPull(reference) !== true) throw error
      const { manifest } = await registries.findForService(reference, { signal, credentials })
      return { digest: manifest.digest, generation: 0 }
    }
  }

  /**
   * Like `NameLookup.resolve`, but queries a registry if no node knows the reference. It also does
   * so if the name was never assigned on a node, but only learned by fetching the image.
   * @throws the registry's error if no node has an answer
   */
  async resolve(
    reference: string,
    { signal = NEVER_ABORTED, credentials }: RegistryOptions,
  ): Promise<Resolution | undefined> {
    const { lookup, registries, clock, log } = this.#components
    const canPull = registries?.canAutoPull(reference) === true
    const swarmResult = await lookup.resolve(reference, signal).catch((error: unknown) => {
      if (canPull && isMissing(error)) return undefined
      throw error
    })
    if (!canPull || swarmResult?.isLearned === false) return swarmResult
    if (swarmResult === undefined)
      return await this.#resolveInRegistry(reference, { signal, credentials })
    using timeout = deadline(clock, REFRESH_TIMEOUT_MS, `image "${reference}"`, signal)
    try {
      return await this.#resolveInRegistry(reference, { signal: timeout.signal, credentials })
    } catch (error) {
      if (!isSwarmError(error) || signal.aborted) throw error
      log.debug({ image: reference, err: errorText(error) }, 'failed to refresh name from registry')
      return swarmResult
    }
  }

  /** Fetches the image for `fetch.host` from a node that has it, or else from a registry. */
  async fetch(reference: string, digest: Digest, fetch: ServiceFetch): Promise<void> {
    const { clock, fetcher, registries } = this.#components
    const deadlineMs = clock.monotonicMs() + PEER_PULL_TIMEOUT_MS
    const fetchFromPeers = async (): Promise<void> => {
      if (fetcher === undefined) throw notFound(fetch.subject)
      await fetchImage({ ...fetch, source: fetcher }, digest)
    }
    for (let round = 0; ; round += 1) {
      try {
        return await fetchFromPeers()
      } catch (error) {
        if (!isMissing(error) || registries?.canAutoPull(reference) !== true) throw error
      }
      const mayWait = clock.monotonicMs() < deadlineMs
      if (await this.#drawTicket(digest, { signal: fetch.signal, mayWait })) {
        try {
          // A peer may have finished its pull since it was asked for the image.
          return await fetchFromPeers()
        } catch (error) {
          if (!isMissing(error)) throw error
          return await this.#pull(registries, reference, { digest, fetch })
        } finally {
          this.#tickets.delete(digest)
        }
      }
      const delayMs = backoffMs(round, { minMs: MIN_BACKOFF_MS, maxMs: MAX_BACKOFF_MS })
      await delay(clock, delayMs, fetch.signal)
    }
  }

  async #pull(
    registries: Registries,
    reference: string,
    { digest, fetch }: { readonly digest: Digest; readonly fetch: ServiceFetch },
  ): Promise<void> {
    const { signal, content, credentials } = fetch
    const isPinned = parseReference(reference).digest !== undefined
    const pinned = isPinned ? reference : `${reference}@${digest}`
    const { repository } = await registries.findForService(pinned, { signal, credentials })
    const source = new RegistrySource({ ...this.#components, content, repository })
    await fetchImage({ ...fetch, source }, digest)
    this.#components.log.info({ image: reference, registry: repository.host }, 'image pulled')
  }

  /** Returns whether this node should pull. If so, its ticket is kept until the pull ends. */
  async #drawTicket(
    digest: Digest,
    { signal, mayWait }: { readonly signal: AbortSignal; readonly mayWait: boolean },
  ): Promise<boolean> {
    const { fetcher, random } = this.#components
    const ticket: Ticket = {
      number: random.integer(TICKET_RANGE),
      hasWon: false,
      hasYielded: false,
    }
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
    options: RegistryOptions & { readonly signal: AbortSignal },
  ): Promise<Resolution | undefined> {
    const found = await this.#components.registries?.findForService(reference, options)
    if (found === undefined) return undefined
    const { digest, mediaType, bytes } = found.manifest
    const platforms = await remotePlatforms(found, options.signal)
    return { digest, platforms, isLearned: true, manifest: { mediaType, size: bytes.length } }
  }
}

/** Whether the error means that no responding node has the image. */
function isMissing(error: unknown): boolean {
  return isSwarmError(error, 'NOT_FOUND') || isSwarmError(error, 'UNAVAILABLE')
}
