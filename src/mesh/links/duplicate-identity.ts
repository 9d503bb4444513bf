/**
 * Detects two machines that run as the same node, for example after a disk was cloned. Each start
 * of a node has its own random ID, its incarnation. If an incarnation reappears after a different
 * one was seen, this was not a restart: two machines are alive and keep taking the link from each
 * other. Only ping responses count, because a hello can arrive after its sender has exited.
 */
import { BoundedMap } from '../../base/bounded-map.ts'

/** Maximum number of incarnations remembered per node. */
const INCARNATIONS_MAX = 4

/** How long a duplicate identity is reported after it was last observed. */
export const DUPLICATE_REPORT_MS = 2 * 60_000

/** Stands for the address of a machine that is reached through another member. */
export const UNKNOWN_ADDRESS = 'an unknown address'

/** Tracks the incarnations seen on one link. */
export class DuplicateDetector {
  /** Incarnation → its address, most recent last. */
  readonly #addresses = new BoundedMap<string, string>(INCARNATIONS_MAX)
  #lastIncarnation = ''
  #duplicates: readonly string[] | undefined
  #lastDetectedMs = 0

  /** Records a ping response. Returns true if it newly reveals a duplicate identity. */
  record(incarnation: string, address: string | undefined, nowMs: number): boolean {
    const location = address ?? this.#addresses.get(incarnation) ?? UNKNOWN_ADDRESS
    const hasReappeared = this.#addresses.has(incarnation) && incarnation !== this.#lastIncarnation
    this.#lastIncarnation = incarnation
    this.#addresses.set(incarnation, location)
    if (!hasReappeared) return false
    const isNew = this.duplicateAddresses(nowMs) === undefined
    this.#duplicates = [...this.#addresses.values()].slice(-2).toSorted()
    this.#lastDetectedMs = nowMs
    return isNew
  }

  /** Returns the addresses of the two machines, or undefined if no duplicate was seen recently. */
  duplicateAddresses(nowMs: number): readonly string[] | undefined {
    return nowMs - this.#lastDetectedMs > DUPLICATE_REPORT_MS ? undefined : this.#duplicates
  }
}
