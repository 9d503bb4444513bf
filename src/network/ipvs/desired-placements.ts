/**
 * Maintains the placements (`placement.ts`) of all desired servers incrementally, so that the cost
 * of changing one server does not depend on how many others there are.
 *
 * Invariant: no two servers have the same mark. If several servers claim a mark, the one with the
 * lowest ID owns it, regardless of insertion order. The others are reported as failures, and one of
 * them takes over when the owner is removed. Servers that differ from the owner only in their
 * address share its mark instead.
 */
import { isDeepStrictEqual } from 'node:util'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { serviceText } from '../netlink/generic/ipvs.ts'
import type { FlushTarget } from '../nftables/difference.ts'
import type { BalancerFailure, Scheduler, ServerChange, VirtualServer } from '../interfaces.ts'
import { applyChange } from '../servers/server-change.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import { flowsToFlush } from './dropped-flows.ts'
import { buildPlacement, samePlacement, withAddressOf, type IpvsConfig } from './placement.ts'
import type { TableService } from './table.ts'

/** The effects of a change. */
export interface PlacementChange {
  /** Services to reconcile, by `serviceText`, including those that are no longer desired. */
  readonly services: ReadonlySet<string>
  /** Marks that were added or removed, or that now match different packets. */
  readonly marks: ReadonlySet<number>
  /** Flows to backends that were removed. */
  readonly dropped: readonly FlushTarget[]
}

/** A {@link PlacementChange} under construction. */
interface MutablePlacementChange extends PlacementChange {
  readonly services: Set<string>
  readonly marks: Set<number>
  readonly dropped: FlushTarget[]
}

/** The desired state of the kernel's IPVS table. */
export class DesiredPlacements {
  readonly #slices: TimeSlices
  readonly #missingSchedulers: readonly Scheduler[]
  readonly #servers = new Map<string, VirtualServer>()
  /** The requested placement of each valid server, by ID. */
  readonly #requested = new Map<string, IpvsConfig>()
  /** IDs of the servers that claim each mark. More than one means a conflict. */
  readonly #claims = new Map<number, Set<string>>()
  /** The placement that owns each mark. */
  readonly #owners = new Map<number, IpvsConfig>()
  /** The services of the placements in `#owners`, by `serviceText`, each with its server's ID. */
  readonly #services = new Map<string, { readonly id: string; readonly service: TableService }>()
  /** Error messages for the servers that cannot be placed, by ID. */
  readonly #failures = new Map<string, string>()

  /** @param missing schedulers that the kernel lacks, for which substitutes are used */
  constructor(slices: TimeSlices, missing: readonly Scheduler[] = []) {
    this.#slices = slices
    this.#missingSchedulers = missing
  }

  /** The current desired servers, by ID. */
  get servers(): ReadonlyMap<string, VirtualServer> {
    return this.#servers
  }

  /** Returns the placement that owns a mark. */
  owner(mark: number): IpvsConfig | undefined {
    return this.#owners.get(mark)
  }

  /** Returns all desired marks. */
  marks(): IterableIterator<number> {
    return this.#owners.keys()
  }

  /** Returns the mark that a server owns, if any. */
  markOf(id: string): number | undefined {
    const mark = this.#requested.get(id)?.mark
    return mark !== undefined && this.#owners.get(mark)?.server.id === id ? mark : undefined
  }

  /** Looks up a desired service by its `serviceText`. */
  service(text: string): TableService | undefined {
    return this.#services.get(text)?.service
  }

  /** Returns the ID of the server that a service belongs to. */
  serverOf(text: string): string | undefined {
    return this.#services.get(text)?.id
  }

  /** Returns the `serviceText` of every desired service. */
  serviceKeys(): IterableIterator<string> {
    return this.#services.keys()
  }

  /** Returns the servers that cannot be placed. */
  failures(): BalancerFailure[] {
    return [...this.#failures].map(([id, message]) => ({ id, message }))
  }

  /** Applies a change and returns its effects. */
  async change(change: ServerChange): Promise<PlacementChange> {
    const affected: MutablePlacementChange = { services: new Set(), marks: new Set(), dropped: [] }
    for (const id of applyChange(this.#servers, change).keys()) {
      for (const mark of this.#updatePlacement(id)) this.#resolveOwner(mark, affected)
      await this.#slices.maybeYield()
    }
    return affected
  }

  /** Recomputes a server's placement and returns its old and new marks. */
  #updatePlacement(id: string): ReadonlySet<number> {
    const server = this.#servers.get(id)
    const before = this.#requested.get(id)
    if (before !== undefined && server !== undefined && samePlacement(before.server, server)) {
      return new Set()
    }
    const affected = new Set<number>()
    this.#requested.delete(id)
    this.#failures.delete(id)
    if (before !== undefined) affected.add(this.#release(before.mark, id))
    const after = server && this.#tryPlacement(server)
    if (after !== undefined) affected.add(this.#claim(after, id))
    return affected
  }

  #tryPlacement(server: VirtualServer): IpvsConfig | undefined {
    try {
      return buildPlacement(server, this.#missingSchedulers)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#failures.set(server.id, errorText(error))
      return undefined
    }
  }

  #claim(placement: IpvsConfig, id: string): number {
    const { mark } = placement
    this.#requested.set(id, placement)
    const ids = this.#claims.get(mark)
    if (ids === undefined) this.#claims.set(mark, new Set([id]))
    else ids.add(id)
    return mark
  }

  #release(mark: number, id: string): number {
    const ids = this.#claims.get(mark)
    ids?.delete(id)
    if (ids?.size === 0) this.#claims.delete(mark)
    return mark
  }

  /** Decides which server owns a mark. */
  #resolveOwner(mark: number, affected: MutablePlacementChange): void {
    const [first = '', ...others] = [...(this.#claims.get(mark) ?? [])].toSorted()
    this.#failures.delete(first)
    const before = this.#owners.get(mark)
    let after = this.#requested.get(first)
    for (const id of others) {
      const other = this.#requested.get(id)
      const shared = after && other && withAddressOf(after, other.server)
      if (shared === undefined) {
        this.#failures.set(id, `${id}: its port or address is already used by ${first}`)
      } else {
        this.#failures.delete(id)
        after = shared
      }
    }
    if (before === after) return
    if (after === undefined) this.#owners.delete(mark)
    else this.#owners.set(mark, after)
    if (!isDeepStrictEqual(before?.marks ?? [], after?.marks ?? [])) affected.marks.add(mark)
    if (before !== undefined) affected.dropped.push(...flowsToFlush(before, after))
    this.#replaceService(before, after, affected)
  }

  #replaceService(
    before: IpvsConfig | undefined,
    after: IpvsConfig | undefined,
    { services }: MutablePlacementChange,
  ): void {
    if (before !== undefined) {
      const text = serviceText(before.service.key)
      this.#services.delete(text)
      services.add(text)
    }
    if (after === undefined) return
    const text = serviceText(after.service.key)
    this.#services.set(text, { id: after.server.id, service: after.service })
    services.add(text)
  }
}
