/**
 * Images of services that no node has: a registry says what their name means, one node pulls them,
 * and the others fetch them from it.
 *
 * Who pulls: each node that needs the image draws a ticket and asks the others. Who pulls already
 * wins, else the lowest ticket. When links are down, or somebody pulls for longer than the others
 * wait, two may pull; that costs bytes, nothing else.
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
import type { Fetch } from '../image-fetch.ts'
import type { Resolution, NameLookup } from '../name-lookup.ts'
import type { PeerFetcher } from '../peers/peer-fetcher.ts'
import { METHODS, decodeBody } from '../peers/peer-protocol.ts'
import type { ImagePeers, RegistryCredentials, RegistryOptions } from '../ports.ts'
import { parseReference } from '../oci/reference.ts'
import type { Target } from '../storage/tag-table.ts'
import { remotePlatforms } from './registries.ts'
import type { Registries } from './registries.ts'
import { RegistrySource } from './registry-source.ts'

/** Pauses of a node while another one pulls for it. */
const FIRST_PAUSE_MS = 500
const PAUSE_MS_MAX = 10_000
/** How long a node leaves an image to others: one that never brings it holds up nobody for ever. */
export const PULL_PATIENCE_MS = 5 * 60_000
/** Time for a registry when nodes have an answer of former times. */
const SECOND_OPINION_MS = 2_000
const TICKETS = 2 ** 32

const NEVER = new AbortController().signal

/** What is asked. */
export interface ServiceImageParts {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  /** Absent, as {@link fetcher}: there are no other nodes. */
  readonly peers: ImagePeers | undefined
  readonly fetcher: PeerFetcher | undefined
  readonly lookup: NameLookup
  /** Absent: no registry is ever asked. */
  readonly registries: Registries | undefined
}

/** What a service needs of an image, and its account. */
export interface ServiceFetch extends Omit<Fetch, 'source'> {
  readonly credentials: RegistryCredentials | undefined
}

interface Ticket {
  readonly number: number
  /** All others were asked: this node pulls. */
  isDrawn: boolean
  /** Another node was let go first. */
  isLost: boolean
}

/** Brings images for services. */
export class ServiceImages {
  readonly #parts: ServiceImageParts
  readonly #tickets = new Map<Digest, Ticket>()

  constructor(parts: ServiceImageParts) {
    this.#parts = parts
    parts.peers?.handle(METHODS.pulling, (body) => {
      const { digest, ticket } = decodeBody('pullingQuestion', body)
      return Promise.resolve(this.#isOurs(digest, ticket))
    })
  }

  /** As `NameLookup.target`; a registry is asked for what no node knows. */
  async target(
    reference: string,
    { signal = NEVER, credentials }: RegistryOptions = {},
  ): Promise<Target> {
    const { lookup, registries } = this.#parts
    try {
      return await lookup.target(reference, signal)
    } catch (error) {
      if (!isAbsence(error) || registries?.serves(reference) !== true) throw error
      const { manifest } = await registries.findForService(reference, { signal, credentials })
      return { digest: manifest.digest, generation: 0 }
    }
  }

  /**
   * As `NameLookup.meaning`; a registry is asked for what no node knows, or knows from the registry
   * only. @throws what the registry says, when no node knows more
   */
  async meaning(
    reference: string,
    { signal = NEVER, credentials }: RegistryOptions,
  ): Promise<Resolution | undefined> {
    const { lookup, registries, clock, log } = this.#parts
    const isServed = registries?.serves(reference) === true
    const known = await lookup.resolve(reference, signal).catch((error: unknown) => {
      if (isServed && isAbsence(error)) return undefined
      throw error
    })
    if (!isServed || known?.isLearned === false) return known
    if (known === undefined) return await this.#remoteMeaning(reference, { signal, credentials })
    using limit = deadline(clock, SECOND_OPINION_MS, `image "${reference}"`, signal)
    try {
      return await this.#remoteMeaning(reference, { signal: limit.signal, credentials })
    } catch (error) {
      if (!isSwarmError(error) || signal.aborted) throw error
      log.debug({ image: reference, err: errorText(error) }, 'registry not asked for news')
      return known
    }
  }

  /** Brings what `fetch.host` needs of an image: from a node that has it, else from a registry. */
  async fetch(reference: string, digest: Digest, fetch: ServiceFetch): Promise<void> {
    const { clock, fetcher, registries } = this.#parts
    const endMs = clock.monotonicMs() + PULL_PATIENCE_MS
    const fromPeers = async (): Promise<void> => {
      if (fetcher === undefined) throw notFound(fetch.subject)
      await fetchImage({ ...fetch, source: fetcher }, digest)
    }
    for (let round = 0; ; round += 1) {
      try {
        return await fromPeers()
      } catch (error) {
        if (!isAbsence(error) || registries?.serves(reference) !== true) throw error
      }
      const isPatient = clock.monotonicMs() < endMs
      if (await this.#drawTicket(digest, { signal: fetch.signal, isPatient })) {
        try {
          // A peer may have finished its pull since it was asked for the image.
          return await fromPeers()
        } catch (error) {
          if (!isAbsence(error)) throw error
          return await this.#pull(registries, reference, { digest, fetch })
        } finally {
          this.#tickets.delete(digest)
        }
      }
      const pauseMs = backoffMs(round, { minMs: FIRST_PAUSE_MS, maxMs: PAUSE_MS_MAX })
      await delay(clock, pauseMs, fetch.signal)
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
    const source = new RegistrySource({ ...this.#parts, content, repository })
    await fetchImage({ ...fetch, source }, digest)
    this.#parts.log.info({ image: reference, registry: repository.host }, 'image pulled')
  }

  /** Whether this node is the one to pull; then its ticket stays until it has. */
  async #drawTicket(
    digest: Digest,
    { signal, isPatient }: { readonly signal: AbortSignal; readonly isPatient: boolean },
  ): Promise<boolean> {
    const { fetcher, random } = this.#parts
    const ticket: Ticket = { number: random.integer(TICKETS), isDrawn: false, isLost: false }
    this.#tickets.set(digest, ticket)
    try {
      const question = { digest, ticket: ticket.number }
      const isTaken = (await fetcher?.isPulledElsewhere(question, signal)) === true
      ticket.isDrawn = !isPatient || (!isTaken && !ticket.isLost)
      return ticket.isDrawn
    } finally {
      if (!ticket.isDrawn) this.#tickets.delete(digest)
    }
  }

  /** Answers a node with that ticket whether it must leave the image to this one. */
  #isOurs(digest: Digest, theirs: number): boolean {
    const own = this.#tickets.get(digest)
    if (own === undefined) return false
    if (own.isDrawn || own.number <= theirs) return true
    own.isLost = true
    return false
  }

  async #remoteMeaning(
    reference: string,
    options: RegistryOptions & { readonly signal: AbortSignal },
  ): Promise<Resolution | undefined> {
    const found = await this.#parts.registries?.findForService(reference, options)
    if (found === undefined) return undefined
    const { digest, mediaType, bytes } = found.manifest
    const platforms = await remotePlatforms(found, options.signal)
    return { digest, platforms, isLearned: true, manifest: { mediaType, size: bytes.length } }
  }
}

/** Whether no node had it, or none that answered. */
function isAbsence(error: unknown): boolean {
  return isSwarmError(error, 'NOT_FOUND') || isSwarmError(error, 'UNAVAILABLE')
}
