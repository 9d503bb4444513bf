/**
 * Tells which images a node is fetching and how far it has got. This is a measurement, so it is
 * requested while someone is watching and never enters the Raft log.
 *
 * - `image.progress` (request): returns the progress for each of the given references. Peers on a
 *   release without this method count as fetching nothing.
 */
import * as z from 'zod'
import { BoundedMap } from '../../base/bounded-map.ts'
import { deadline } from '../../base/deadline.ts'
import { FetchProgress } from '../fetch-progress.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageFetch, ImageFetches, ImagePeers } from '../interfaces.ts'
import type { PeerFetcher } from './peer-fetcher.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { meshMethod, type ResponseOf } from '../../base/mesh-method.ts'

/** Long enough for a satellite link. A listing waits this long for a node that does not answer. */
export const PROGRESS_TIMEOUT_MS = 1_500
/** How long an answer is reused. Clients poll several times a second, and links may be slow. */
const REUSE_MS = 500
/** Maximum number of references in a request. Further ones get no progress. */
const REFERENCES_MAX = 64
/** Maximum number of answers kept for reuse. The oldest are dropped. */
const ANSWERS_MAX = 512
/** Maximum number of peers named as sources. */
const SOURCES_MAX = 16

const METHOD = meshMethod({
  name: 'image.progress',
  callers: 'members',
  request: () => z.object({ references: z.array(z.string()).max(REFERENCES_MAX) }),
  response: () => {
    const fetch = z.object({
      doneBytes: z.int().nonnegative(),
      totalBytes: z.int().nonnegative(),
      nodeIds: z.array(z.string().max(64)).max(SOURCES_MAX),
      registry: z
        .string()
        .regex(/^[\w.:[\]-]{1,260}$/)
        .nullable(),
    })
    return z.array(fetch.nullable()).max(REFERENCES_MAX)
  },
})

type Answer = ReadonlyMap<string, ImageFetch>

const STARTING: ImageFetch = { doneBytes: 0, totalBytes: 0, nodeIds: [], registry: undefined }

interface Components extends ClockAndLog {
  readonly peers: ImagePeers
  readonly fetcher: Pick<PeerFetcher, 'transferOf'>
}

interface ActiveFetch {
  readonly reference: string
  readonly digest: Digest
  readonly progress: FetchProgress
}

export class ActiveFetches implements ImageFetches {
  readonly #components: Components
  readonly #active = new Set<ActiveFetch>()
  readonly #answers = new BoundedMap<string, { askedMs: number; answer: Promise<Answer> }>(
    ANSWERS_MAX,
  )

  constructor(components: Components) {
    this.#components = components
    components.peers.handle(METHOD, ({ references }) =>
      references.map((reference) => encode(this.#find(reference))),
    )
  }

  /** Number of different images that are being fetched. */
  get count(): number {
    return new Set(this.#active.values().map(({ digest }) => digest)).size
  }

  /** Reports on a fetch until the result is disposed of. */
  track(reference: string, digest: Digest): Disposable & { readonly progress: FetchProgress } {
    const progress = new FetchProgress((layer) => this.#components.fetcher.transferOf(layer))
    const active = { reference, digest, progress }
    this.#active.add(active)
    return { progress, [Symbol.dispose]: () => void this.#active.delete(active) }
  }

  all(): Answer {
    return new Map(
      this.#active
        .values()
        .map(({ reference, progress }) => [reference, progress.report() ?? STARTING]),
    )
  }

  local(references: readonly string[]): Answer {
    return toAnswer(references, (reference) => this.#find(reference))
  }

  remote(
    nodeId: string,
    references: readonly string[],
    timeoutMs = PROGRESS_TIMEOUT_MS,
  ): Promise<Answer> {
    const nowMs = this.#components.clock.monotonicMs()
    const key = [nodeId, timeoutMs, ...references].join(' ')
    const recent = this.#answers.get(key)
    if (recent !== undefined && nowMs - recent.askedMs < REUSE_MS) return recent.answer
    const answer = this.#ask(nodeId, references.slice(0, REFERENCES_MAX), timeoutMs)
    this.#answers.set(key, { askedMs: nowMs, answer })
    return answer
  }

  async #ask(nodeId: string, references: readonly string[], timeoutMs: number): Promise<Answer> {
    const { clock, log, peers } = this.#components
    if (!peers.peers().includes(nodeId)) return new Map()
    using timeout = deadline(clock, timeoutMs, `node ${nodeId}`)
    try {
      const fetches = await peers.request(
        nodeId,
        METHOD,
        { references },
        { signal: timeout.signal },
      )
      return toAnswer(references, (_, index) => {
        const fetch = fetches[index]
        return fetch ? { ...fetch, registry: fetch.registry ?? undefined } : undefined
      })
    } catch (error) {
      log.debug({ peer: nodeId, err: error }, 'image progress query failed')
      return new Map()
    }
  }

  /** References that are pinned to the same digest share one fetch. */
  #find(reference: string): ImageFetch | undefined {
    return this.#active
      .values()
      .find((fetch) => fetch.reference === reference || reference.endsWith(`@${fetch.digest}`))
      ?.progress.report()
  }
}

function encode(fetch: ImageFetch | undefined): ResponseOf<typeof METHOD>[number] {
  if (fetch === undefined) return null
  const { nodeIds, registry = null } = fetch
  return { ...fetch, nodeIds: nodeIds.slice(0, SOURCES_MAX), registry }
}

function toAnswer(
  references: readonly string[],
  fetchOf: (reference: string, index: number) => ImageFetch | undefined,
): Answer {
  return new Map(
    references.flatMap((reference, index) => {
      const fetch = fetchOf(reference, index)
      return fetch === undefined ? [] : [[reference, fetch] as const]
    }),
  )
}
