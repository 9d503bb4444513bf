/**
 * Lets managers read the links and the storage of any node. A node is asked only while a client is
 * asking, and only over a link that is already up. Each response or failure is reused for a while,
 * so the traffic does not depend on how many clients there are or how often they poll.
 */
import { createHash } from 'node:crypto'
import type { Aged, LinkReading, NodeSurvey, StorageReading } from './interfaces.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Images } from '../../image/interfaces.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import { IMAGES_MAX, NAMES_MAX, TRANSFERS_MAX } from '../survey-method.ts'
import { LINKS_SURVEY, STORAGE_SURVEY, type SURVEY_METHOD } from '../survey-method.ts'
import { explainFailure } from '../usage/mesh-usage.ts'
import { LocalLinks } from './local-links.ts'
import { diskUsage } from '../../host/disk-space.ts'
import type { MeshMethod, RequestOf, ResponseOf } from '../../base/mesh-method.ts'

/** Allows for a satellite link, without letting one node hold up the others for long. */
const TIMEOUT_MS = 3_000
/** A response is reused for at least this long. */
const REUSE_MS = 1_500
/** Links are reused for this long per member, so a manager asks four nodes a second on average. */
const REUSE_PER_NODE_MS = 250
/** On a metered link, responses are reused this many times longer. */
const METERED_FACTOR = 40
/** Numbers of nodes whose last response is kept. The oldest response is dropped. */
const LINK_RESPONSES_MAX = 1_024
const STORAGE_RESPONSES_MAX = 16

interface Components {
  readonly nodeId: string
  readonly store: Pick<StoreView, 'get' | 'list'>
  readonly mesh: Pick<MeshHost, 'peer' | 'peers' | 'measure' | 'request'>
  readonly images: Pick<Images, 'list' | 'fetches'>
  readonly dataDirectory: string
  readonly clock: Clock
}

interface Query<T> {
  readonly askedMs: number
  readonly response: Promise<T>
}

export class MeshSurvey implements NodeSurvey {
  readonly #components: Components
  readonly #localLinks: LocalLinks
  readonly #links = new BoundedMap<string, Query<readonly LinkReading[]>>(LINK_RESPONSES_MAX)
  readonly #storage = new BoundedMap<string, Query<StorageReading>>(STORAGE_RESPONSES_MAX)
  readonly #images = new BoundedMap<string, StorageReading['images']>(STORAGE_RESPONSES_MAX)

  constructor(components: Components) {
    this.#components = components
    this.#localLinks = new LocalLinks(components.mesh, components.clock)
  }

  /** Leaves out the list of images if the caller already has it. */
  async answer(
    request: RequestOf<typeof SURVEY_METHOD>,
  ): Promise<ResponseOf<typeof SURVEY_METHOD>> {
    if (request.topic === 'links') return this.#localLinks.read()
    const { images, ...rest } = await this.#localStorage()
    return fingerprint(images) === request.knownImages ? rest : { ...rest, images }
  }

  async links(nodeId: string): Promise<Aged<readonly LinkReading[]>> {
    if (nodeId === this.#components.nodeId) return { reading: this.#localLinks.read(), ageMs: 0 }
    const nodeCount = this.#components.store.list('nodes').length
    const reuseMs = Math.max(REUSE_MS, nodeCount * REUSE_PER_NODE_MS)
    return await this.#reuse(this.#links, { nodeId, reuseMs }, async () => {
      const links = await this.#request(nodeId, LINKS_SURVEY, { topic: 'links' })
      // A worker's response is not trusted, so keep only one reading for each peer.
      return [...new Map(links.map((link) => [link.nodeId, link])).values()]
    })
  }

  async storage(nodeId: string): Promise<Aged<StorageReading>> {
    if (nodeId === this.#components.nodeId) return { reading: await this.#localStorage(), ageMs: 0 }
    return await this.#reuse(this.#storage, { nodeId, reuseMs: REUSE_MS }, async () => {
      const known = this.#images.get(nodeId) ?? []
      const body = await this.#request(nodeId, STORAGE_SURVEY, {
        topic: 'storage',
        knownImages: fingerprint(known),
      })
      const reading = { ...body, images: body.images ?? known }
      this.#images.set(nodeId, reading.images)
      return reading
    })
  }

  #localStorage(): Promise<StorageReading> {
    return readStorage(this.#components.images, this.#components.dataDirectory)
  }

  async #reuse<T>(
    queries: BoundedMap<string, Query<T>>,
    { nodeId, reuseMs }: { readonly nodeId: string; readonly reuseMs: number },
    ask: () => Promise<T>,
  ): Promise<Aged<T>> {
    const { nodeId: ownId, store, mesh, clock } = this.#components
    if (mesh.peer(nodeId)?.link !== 'up') {
      queries.delete(nodeId)
      throw new SwarmError('UNAVAILABLE', 'this node has no link to it')
    }
    const nowMs = clock.monotonicMs()
    const ends = [ownId, nodeId].flatMap((id) => store.get('nodes', id) ?? [])
    const ageMsMax = ends.some(isMetered) ? reuseMs * METERED_FACTOR : reuseMs
    let query = queries.get(nodeId)
    if (query === undefined || nowMs - query.askedMs >= ageMsMax) {
      query = { askedMs: nowMs, response: ask() }
      queries.set(nodeId, query)
    }
    const reading = await query.response
    return { reading, ageMs: Math.ceil(clock.monotonicMs() - query.askedMs) }
  }

  /** Other clients may share the response, so no client's signal can cancel the request. */
  #request<Request extends { readonly topic: string }, Response>(
    nodeId: string,
    method: MeshMethod<Request, Response>,
    request: Request,
  ): Promise<Response> {
    const options = { timeoutMs: TIMEOUT_MS, isIncidental: true }
    return this.#components.mesh
      .request(nodeId, method, request, options)
      .catch((error: unknown) => {
        if (!isSwarmError(error, 'INVALID_ARGUMENT')) explainFailure(error, request.topic)
        throw new SwarmError('INVALID_ARGUMENT', 'its response is invalid')
      })
  }
}

function fingerprint(images: StorageReading['images']): string {
  const text = JSON.stringify(
    images.map(({ digest, tags, sizeBytes }) => [digest, tags, sizeBytes]),
  )
  return createHash('sha256').update(text).digest('base64url').slice(0, 16)
}

/** Reads this node's disk space, its images and the images that it is fetching. */
async function readStorage(
  images: Pick<Images, 'list' | 'fetches'>,
  dataDirectory: string,
): Promise<StorageReading> {
  const all = await images.list()
  return {
    disk: diskUsage(dataDirectory),
    images: all
      .toSorted((a, b) => b.sizeBytes - a.sizeBytes)
      .slice(0, IMAGES_MAX)
      .map(({ digest, tags, sizeBytes }) => ({
        digest,
        tags: tags.slice(0, NAMES_MAX),
        sizeBytes,
      })),
    imageCount: all.length,
    transfers: [...(images.fetches?.all() ?? [])]
      .slice(0, TRANSFERS_MAX)
      .map(([reference, fetch]) => ({
        ...fetch,
        reference,
        nodeIds: fetch.nodeIds.slice(0, NAMES_MAX),
      })),
  }
}
