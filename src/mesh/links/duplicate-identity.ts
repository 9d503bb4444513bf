/**
 * Two machines that run as one node, as after a disk was cloned. Each start of a node has an
 * incarnation of its own. One that comes back after another one was not restarted: both live, and
 * take the link from each other in turn. Only answers to pings count, since a hello may arrive
 * after its process has ended.
 */
import { BoundedMap } from '../../base/bounded-map.ts'

/** Incarnations that are remembered of one node. */
const REMEMBERED_MAX = 4

/** How long after the last sign of it two machines are named, milliseconds. */
export const TWINS_NAMED_MS = 10 * 60_000

/** What one link knows of the incarnations of its member. */
export class TwinWatch {
  /** Incarnation → where it was, the latest last. */
  readonly #places = new BoundedMap<string, string>(REMEMBERED_MAX)
  #last = ''
  #twins: readonly string[] | undefined
  #returnedMs = 0

  /** Takes in an answer to a ping; whether it shows for the first time that there are two. */
  note(incarnation: string, address: string | undefined, nowMs: number): boolean {
    const place = address ?? this.#places.get(incarnation) ?? 'an unknown address'
    const isBack = this.#places.has(incarnation) && incarnation !== this.#last
    this.#last = incarnation
    this.#places.set(incarnation, place)
    if (!isBack) return false
    const isNews = this.places(nowMs) === undefined
    this.#twins = [...this.#places.values()].slice(-2).toSorted()
    this.#returnedMs = nowMs
    return isNews
  }

  /** Where the two machines are; undefined: there is one, as far as is known. */
  places(nowMs: number): readonly string[] | undefined {
    return nowMs - this.#returnedMs > TWINS_NAMED_MS ? undefined : this.#twins
  }
}
