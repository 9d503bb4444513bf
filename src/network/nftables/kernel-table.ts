/**
 * The balancer's nft table of one family in the kernel: its rules, reading it, changing its
 * elements.
 *
 * Elements go by netlink in transactions: a tenth of the time of an `nft` process at any size of
 * the table. A transaction is done as a whole or not at all; large changes are several, none of
 * which holds the event loop for long.
 */
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { addElements, deleteElements } from '../netlink/netfilter/nft-element.ts'
import type { NftSetRef } from '../netlink/netfilter/nftables.ts'
import { KernelRules } from '../nft/kernel-rules.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import type { AddressFamily } from '../ports.ts'
import type { TimeSlices } from '../time-slices.ts'
import type { Change, Element } from './difference.ts'
import { decodeElement, encodeElement, encodeKey, mapOf } from './element-codec.ts'
import { frontendText } from './placement.ts'
import type { Frontend, Placement, Target } from './placement.ts'
import { FRONTEND_KINDS, balancerRules } from './base-ruleset.ts'
import type { MapName } from './base-ruleset.ts'

/** Elements of a transaction, unless one frontend has more: 1 to 2 ms of encoding. */
const CHUNK_ELEMENTS = 300

const MAP_NAMES: readonly MapName[] = FRONTEND_KINDS.flatMap((kind): MapName[] => [
  `${kind}_servers`,
  `${kind}_slots`,
])

/** What the kernel has, by text of the frontend. */
export type Placements = Map<string, Placement>

/** A placement as it is read. */
export interface ReadPlacement extends Placement {
  chain: string | undefined
  readonly slots: Map<number, Target>
  readonly frontend: Frontend
}

/** The table of one balancer in one family. */
export class KernelTable {
  readonly #kernel: KernelRules
  readonly #rules: ReturnType<typeof balancerRules>
  readonly #family: AddressFamily
  readonly #slices: TimeSlices

  constructor(
    place: NftTarget & { readonly slices: TimeSlices },
    { table, family }: { readonly table: string; readonly family: AddressFamily },
  ) {
    this.#rules = balancerRules(table, family)
    this.#kernel = new KernelRules(place, this.#rules)
    this.#family = family
    this.#slices = place.slices
  }

  /** Makes the rules, without elements, unless they are there; whether it did. */
  async ensureRules(): Promise<boolean> {
    if (await this.#kernel.areCurrent()) return false
    await this.#kernel.load(this.#rules.script)
    return true
  }

  /** Whether there is a table, of whatever version. @throws NetlinkError */
  exists(): Promise<boolean> {
    return this.#kernel.tableExists()
  }

  /** Adds all elements to `found`. @throws NetlinkError ENOENT when there is no table */
  async readInto(found: Map<string, ReadPlacement>): Promise<void> {
    const family = this.#family
    for (const map of MAP_NAMES) {
      for (const element of await this.#kernel.read(map)) {
        addTo(found, decodeElement({ map, family }, element))
        await this.#slices.maybeYield()
      }
    }
  }

  /** Makes changes in order. @throws NetlinkError; those before the one refused are done */
  async change(changes: readonly Change[]): Promise<void> {
    for (const chunk of chunksOf(changes)) await this.#kernel.write(this.#requests(chunk))
  }

  /** Removes the table. Connections that it directed go on. */
  async remove(): Promise<void> {
    await this.#kernel.remove()
  }

  #requests(changes: readonly Change[]): NetlinkRequest[] {
    const gone = byMap(changes.flatMap((change) => change.gone))
    const fresh = byMap(changes.flatMap((change) => change.fresh))
    return [
      ...[...gone].flatMap(([map, elements]) =>
        deleteElements(this.#set(map), elements.map(encodeKey)),
      ),
      ...[...fresh].flatMap(([map, elements]) =>
        addElements(this.#set(map), elements.map(encodeElement)),
      ),
    ]
  }

  #set(map: MapName): NftSetRef {
    return { table: this.#rules.table, set: map }
  }
}

function addTo(found: Map<string, ReadPlacement>, element: Element): void {
  const { frontend } = element
  const text = frontendText(frontend)
  const placement = found.get(text) ?? emptyPlacement(frontend)
  found.set(text, placement)
  if (element.type === 'server') placement.chain = element.chain
  else placement.slots.set(element.slot, element.target)
}

function emptyPlacement(frontend: Frontend): ReadPlacement {
  return { frontend, chain: undefined, slots: new Map(), lost: new Set() }
}

function byMap(elements: readonly Element[]): Map<MapName, Element[]> {
  return Map.groupBy(elements, mapOf)
}

// In groups of about CHUNK_ELEMENTS.
function* chunksOf(changes: readonly Change[]): Generator<Change[]> {
  let chunk: Change[] = []
  let elements = 0
  for (const change of changes) {
    chunk.push(change)
    elements += change.gone.length + change.fresh.length
    if (elements < CHUNK_ELEMENTS) continue
    yield chunk
    chunk = []
    elements = 0
  }
  if (chunk.length > 0) yield chunk
}
