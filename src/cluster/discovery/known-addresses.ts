/**
 * Addresses at which members may be reachable, in addition to those in their node records. An
 * address is only a hint: the peer there must still prove that it has the member's key.
 *
 * The dial order is: recently discovered addresses (from the local network, a seed or the user),
 * the member's advertised addresses, and then addresses that worked before, which are saved on
 * disk.
 */
import type { Member } from '../../mesh/interfaces.ts'

/** Limits per member. A new address replaces the oldest. */
const DISCOVERED_MAX = 3
const SAVED_MAX = 4

/** Addresses by node ID. */
export type AddressesByNode = Readonly<Record<string, readonly string[]>>

export class KnownAddresses {
  readonly #discovered = new Map<string, readonly string[]>()
  readonly #saved: Map<string, readonly string[]>

  constructor(saved: AddressesByNode = {}) {
    this.#saved = new Map(Object.entries(saved))
  }

  /** Whether this address has already been discovered for the member. */
  isDiscovered(nodeId: string, address: string): boolean {
    return this.#discovered.get(nodeId)?.includes(address) === true
  }

  /** Records a newly discovered address of a member. */
  addDiscovered(nodeId: string, address: string): void {
    this.#discovered.set(
      nodeId,
      newestFirst(this.#discovered.get(nodeId) ?? [], address, DISCOVERED_MAX),
    )
  }

  /** Forgets the member's discovered addresses once it is connected. */
  clearDiscovered(nodeId: string): void {
    this.#discovered.delete(nodeId)
  }

  /**
   * Saves the address so that it is tried after a restart. Returns false if it was already saved.
   */
  save(nodeId: string, address: string): boolean {
    const known = this.#saved.get(nodeId) ?? []
    if (known.includes(address)) return false
    this.#saved.set(nodeId, newestFirst(known, address, SAVED_MAX))
    return true
  }

  /** Returns `member` with all its addresses, in dial order. */
  withAllAddresses(member: Member): Member {
    const { nodeId } = member
    const [recent = [], saved = []] = [this.#discovered.get(nodeId), this.#saved.get(nodeId)]
    // Link-local addresses come last, because other nodes know the member by its other addresses.
    const discovered = recent.toSorted((a, b) => Number(a.includes('%')) - Number(b.includes('%')))
    return { ...member, addresses: [...new Set([...discovered, ...member.addresses, ...saved])] }
  }

  /** Returns the saved addresses of `members`, to be written to disk. */
  savedFor(members: readonly Member[]): AddressesByNode {
    return Object.fromEntries(
      members.flatMap(({ nodeId }) => {
        const saved = this.#saved.get(nodeId)
        return saved === undefined ? [] : [[nodeId, saved]]
      }),
    )
  }
}

function newestFirst(known: readonly string[], address: string, max: number): readonly string[] {
  return [address, ...known.filter((other) => other !== address)].slice(0, max)
}
