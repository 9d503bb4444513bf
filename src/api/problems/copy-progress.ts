/**
 * Tells a slow image copy from a stuck one. The store records only the request and its first error,
 * so the nodes whose copies look overdue are asked how much they have received.
 */
import type { Clock } from '../../base/clock.ts'
import { pause } from '../../base/deadline.ts'
import type { ImageFetches } from '../../image/interfaces.ts'
import { imageKey, type ImageCopy } from '../../store/tables/image-copies.ts'
import type { StoreView } from '../../store/view.ts'

/** A transfer that reports no error is expected to finish, or to show progress, by then. */
const TRANSFER_MS_MAX = 10 * 60_000
/** Errors do not count for this long after a request or a load, because the node tries again. */
const START_MS = 60_000
/** A copy that has received nothing for this long is stuck. */
const STALL_MS = 2 * 60_000
/** A node is asked at most this often. */
const QUERY_INTERVAL_MS = 10_000
/** The copy itself may fill the link, which delays the answer. */
const QUERY_TIMEOUT_MS = 30_000
/** A report waits only this long. A later answer counts for the next one. */
const REPORT_WAIT_MS = 1_500
/** The most nodes that are asked about one image. */
const QUERIES_MAX = 3

interface Sources {
  readonly nodeId: string
  readonly fetches: Pick<ImageFetches, 'local' | 'remote'> | undefined
}

const instances = new WeakMap<StoreView, CopyProgress>()

/** The API, metrics and alerts share one instance, so that they agree. */
export function copyProgress(store: StoreView, clock: Clock): CopyProgress {
  const progress = instances.get(store) ?? new CopyProgress(store, clock)
  instances.set(store, progress)
  return progress
}

export class CopyProgress {
  readonly #store: StoreView
  readonly #clock: Clock
  /** By copy ID: the most that has arrived, and the monotonic time at which that was first seen. */
  readonly #received = new Map<string, { readonly bytes: number; readonly atMs: number }>()
  /** The recent queries, by node ID. */
  readonly #queries = new Map<string, { readonly atMs: number; readonly done: Promise<void> }>()

  constructor(store: StoreView, clock: Clock) {
    this.#store = store
    this.#clock = clock
  }

  /** Whether a copy is being transferred, or is about to be. */
  isInTransit(copy: ImageCopy): boolean {
    if (copy.state !== 'wanted') return false
    if (this.#isRecent(copy)) return true
    // A node fetches one image at a time, so a copy without an error may be waiting for another.
    const candidates = copy.message === '' ? this.#wantedOn(copy.nodeId) : [copy]
    const sinceMs = this.#clock.monotonicMs() - STALL_MS
    return candidates.some(({ id }) => (this.#received.get(id)?.atMs ?? -Infinity) > sinceMs)
  }

  /** Sends nothing unless a copy is overdue and its image lacks two finished copies. */
  async refresh(sources: Sources): Promise<void> {
    const nowMs = this.#clock.monotonicMs()
    for (const id of this.#received.keys()) {
      if (this.#store.get('imageCopies', id)?.state !== 'wanted') this.#received.delete(id)
    }
    for (const [id, { atMs }] of this.#queries) {
      if (nowMs - atMs >= QUERY_INTERVAL_MS) this.#queries.delete(id)
    }
    for (const { nodeId } of this.#overdue()) {
      if (this.#queries.has(nodeId)) continue
      this.#queries.set(nodeId, { atMs: nowMs, done: this.#ask(nodeId, sources) })
    }
    if (this.#queries.size === 0) return
    const finished = new AbortController()
    const answers = Promise.all(this.#queries.values().map(({ done }) => done))
    await Promise.race([answers, pause(this.#clock, REPORT_WAIT_MS, finished.signal)]).finally(() =>
      finished.abort(),
    )
  }

  #overdue(): readonly ImageCopy[] {
    const copies = this.#store
      .list('imageCopies')
      .filter(({ nodeId }) => this.#store.get('nodes', nodeId)?.status.state === 'ready')
    return [...Map.groupBy(copies, ({ image }) => imageKey(image)).values()]
      .filter((group) => group.filter(({ state }) => state === 'present').length < 2)
      .flatMap((group) =>
        group
          .filter((copy) => copy.state === 'wanted' && !this.#isRecent(copy))
          .slice(0, QUERIES_MAX),
      )
  }

  async #ask(nodeId: string, { nodeId: ownId, fetches }: Sources): Promise<void> {
    const copies = this.#wantedOn(nodeId)
    const images = copies.map(({ image }) => image)
    const answer =
      nodeId === ownId
        ? fetches?.local(images)
        : await fetches?.remote(nodeId, images, QUERY_TIMEOUT_MS)
    for (const { id, image } of copies) {
      const bytes = answer?.get(image)?.doneBytes ?? 0
      if (bytes <= (this.#received.get(id)?.bytes ?? 0)) continue
      this.#received.set(id, { bytes, atMs: this.#clock.monotonicMs() })
    }
  }

  #isRecent({ image, message, meta }: ImageCopy): boolean {
    const limitMs = message === '' ? TRANSFER_MS_MAX : START_MS
    // The writer's clock may be far ahead, which must not hide a stuck copy.
    const isNear = (at: string): boolean =>
      Math.abs(this.#clock.wallMs() - Date.parse(at)) < limitMs
    if (isNear(meta.createdAt)) return true
    const key = imageKey(image)
    return this.#store
      .list('imageNames')
      .some((name) => name.digest === key && isNear(name.meta.updatedAt))
  }

  #wantedOn(nodeId: string): readonly ImageCopy[] {
    const copies = this.#store.find('imageCopies', 'nodeId', nodeId)
    return copies.filter(({ state }) => state === 'wanted')
  }
}
