/**
 * Where members may be reached, besides what they say of themselves in the store. An address is a
 * hint: whoever answers there must prove the member's key.
 *
 * Dialled in this order: what was heard just now (on the link, of a seed, from a person), what the
 * member told, and where it answered before, which is kept on disk.
 */
import type { Member } from '../../mesh/ports.ts'

/** Of each member; a newer one takes the place of the oldest. */
const HEARD_MAX = 3
const KEPT_MAX = 4

/** Addresses by node id. */
export type AddressesByNode = Readonly<Record<string, readonly string[]>>

/** What one node knows of the others. */
export class KnownAddresses {
  readonly #heard = new Map<string, readonly string[]>()
  readonly #kept: Map<string, readonly string[]>

  constructor(kept: AddressesByNode = {}) {
    this.#kept = new Map(Object.entries(kept))
  }

  /** Whether it is news no more that the member is there. */
  isHeard(nodeId: string, address: string): boolean {
    return this.#heard.get(nodeId)?.includes(address) === true
  }

  /** News of where a member is. */
  hear(nodeId: string, address: string): void {
    this.#heard.set(nodeId, newestFirst(this.#heard.get(nodeId) ?? [], address, HEARD_MAX))
  }

  /** The member is there: what was heard is not news any more. */
  reached(nodeId: string): void {
    this.#heard.delete(nodeId)
  }

  /** Has the address tried after each restart; false when it was kept already. */
  keep(nodeId: string, address: string): boolean {
    const known = this.#kept.get(nodeId) ?? []
    if (known.includes(address)) return false
    this.#kept.set(nodeId, newestFirst(known, address, KEPT_MAX))
    return true
  }

  /** `member` with all its addresses in the order in which they are dialled. */
  complete(member: Member): Member {
    const { nodeId } = member
    const [news = [], kept = []] = [this.#heard.get(nodeId), this.#kept.get(nodeId)]
    // Addresses of one link come last: others see the member by the other ones.
    const heard = news.toSorted((a, b) => Number(a.includes('%')) - Number(b.includes('%')))
    return { ...member, addresses: [...new Set([...heard, ...member.addresses, ...kept])] }
  }

  /** What is kept of `members`, for the disk. */
  keptOf(members: readonly Member[]): AddressesByNode {
    return Object.fromEntries(
      members.flatMap(({ nodeId }) => {
        const kept = this.#kept.get(nodeId)
        return kept === undefined ? [] : [[nodeId, kept]]
      }),
    )
  }
}

function newestFirst(known: readonly string[], address: string, max: number): readonly string[] {
  return [address, ...known.filter((one) => one !== address)].slice(0, max)
}
