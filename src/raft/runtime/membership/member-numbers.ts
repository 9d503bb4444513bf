/**
 * Members have string IDs in the API and numbers in the core. The number is a hash of the ID, so
 * all nodes derive the same number without coordination. This also lets a node respond to a
 * non-member, such as the leader of a cluster that the node is about to join. Numbers have 53 bits
 * to fit JavaScript's safe integers. An ID whose number collides with an existing member's is
 * rejected when it is added (a chance of about 1 in 10^10 with 1,000 members).
 */
import { createHash } from 'node:crypto'
import type { PeerId } from '../../core/log/entry.ts'
import type { ServerId } from '../interfaces.ts'

/** 2^21. The upper word contributes 21 bits, and the lower word all 32. */
const UPPER_WORD_BOUND = 0x20_0000
const LOWER_WORD_BOUND = 0x1_0000_0000

/** Returns the core's number for a server ID: deterministic, non-zero and below 2^53. */
export function memberNumber(id: ServerId): PeerId {
  const hash = createHash('sha256').update(id).digest()
  const number = (hash.readUInt32BE(0) % UPPER_WORD_BOUND) * LOWER_WORD_BOUND + hash.readUInt32BE(4)
  return number === 0 ? 1 : number
}

/** Maps numbers back to server IDs, for the members and a few recent non-member senders. */
export class MemberNames {
  readonly #maxNonMembers: number
  #members: ReadonlyMap<PeerId, { readonly id: ServerId }> = new Map()
  readonly #nonMembers = new Map<PeerId, ServerId>()

  constructor(maxNonMembers: number) {
    this.#maxNonMembers = maxNonMembers
  }

  nameOf(number: PeerId): ServerId | undefined {
    return this.#members.get(number)?.id ?? this.#nonMembers.get(number)
  }

  /** Replaces the members. The map is not copied, so it must never change. */
  setMembers(members: ReadonlyMap<PeerId, { readonly id: ServerId }>): void {
    this.#members = members
  }

  /** Records a sender and returns its number. Evicts the oldest non-member when at the limit. */
  recordSender(id: ServerId): PeerId {
    const cached = this.#numbers.get(id)
    const number = cached ?? memberNumber(id)
    if (cached === undefined) this.#cacheNumber(id, number)
    if (!this.#members.has(number)) this.#addNonMember(id, number)
    return number
  }

  /** Caches recent hashes, because every message needs one. */
  readonly #numbers = new Map<ServerId, PeerId>()

  #cacheNumber(id: ServerId, number: PeerId): void {
    if (this.#numbers.size >= CACHED_NUMBERS_MAX) this.#numbers.clear()
    this.#numbers.set(id, number)
  }

  #addNonMember(id: ServerId, number: PeerId): void {
    if (this.#nonMembers.has(number)) return
    if (this.#nonMembers.size >= this.#maxNonMembers) {
      const oldest = this.#nonMembers.keys().next().value
      if (oldest !== undefined) this.#nonMembers.delete(oldest)
    }
    this.#nonMembers.set(number, id)
  }
}

/** Size of the hash cache, which is cleared when it is full. */
const CACHED_NUMBERS_MAX = 4096
