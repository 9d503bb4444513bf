/**
 * The balancer's nft table for one family. Loads its rules and reads and changes its elements.
 *
 * Elements are written in netlink transactions, which take a tenth of the time of an `nft` process
 * at any table size. Each transaction is atomic. A large change is split into several transactions,
 * so that none blocks the event loop for long.
 */
import { nftName } from '../../host/kernel-names.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { addElements, deleteElements } from '../netlink/netfilter/nft-element.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { Native } from '../../host/addon.ts'
import { KernelRules, type NftTarget } from '../nft/kernel-rules.ts'
import { formatTable } from '../nft/table-rules.ts'
import type { AddressFamily } from '../interfaces.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import type { Change, Element } from './difference.ts'
import {
  decodeElement,
  encodeElement,
  encodeKey,
  formatMapElement,
  mapOf,
} from './element-codec.ts'
import { formatFrontend, type Frontend, type Placement, type Target } from './placement.ts'
import { FRONTEND_KINDS, balancerRules, type MapName } from './base-ruleset.ts'

/** Elements per transaction (1 to 2 ms of encoding). One frontend's changes are never split. */
const CHUNK_ELEMENTS = 300

const MAP_NAMES: readonly MapName[] = FRONTEND_KINDS.flatMap((kind): MapName[] => [
  `${kind}_servers`,
  `${kind}_slots`,
])

/** The kernel's placements, by frontend key. */
export type Placements = Map<string, Placement>

/** A placement that is being read from the kernel. */
export interface ReadPlacement extends Placement {
  chain: string | undefined
  readonly slots: Map<number, Target>
  readonly frontend: Frontend
}

/** One balancer's table for one family. */
export class KernelTable {
  readonly #kernel: KernelRules
  readonly #rules: ReturnType<typeof balancerRules>
  readonly #family: AddressFamily
  readonly #slices: TimeSlices

  constructor(
    target: NftTarget & { readonly slices: TimeSlices },
    { table, family }: { readonly table: string; readonly family: AddressFamily },
  ) {
    this.#rules = balancerRules(table, family)
    this.#kernel = new KernelRules(target, this.#rules)
    this.#family = family
    this.#slices = target.slices
  }

  /** Creates the table if it is missing. One from another release stays in force. */
  async ensure(): Promise<void> {
    if (!(await this.exists())) await this.#kernel.load(this.#rules.script)
  }

  /** Whether the table has this release's rules. @throws NetlinkError */
  isCurrent(): Promise<boolean> {
    return this.#kernel.areCurrent()
  }

  /**
   * Replaces the rules and all elements in one transaction, so that no new connection finds the
   * table empty. Established connections depend only on connection tracking.
   */
  async replace(elements: readonly Element[]): Promise<void> {
    const table = formatTable(this.#rules.table)
    const lines: string[] = []
    for (const [map, mapElements] of groupByMap(elements)) {
      const list = mapElements.map(formatMapElement).join(', ')
      lines.push(`add element ${table} ${nftName(map)} { ${list} }\n`)
      await this.#slices.maybeYield()
    }
    await this.#kernel.load(this.#rules.script + lines.join(''))
  }

  /** Whether any version of the table exists. @throws NetlinkError */
  exists(): Promise<boolean> {
    return this.#kernel.tableExists()
  }

  /** Adds all elements to `found`. @throws NetlinkError ENOENT if the table does not exist */
  async readInto(found: Map<string, ReadPlacement>): Promise<void> {
    const family = this.#family
    for (const map of MAP_NAMES) {
      for (const element of await this.#kernel.read(map)) {
        addToPlacements(found, decodeElement({ map, family }, element))
        await this.#slices.maybeYield()
      }
    }
  }

  /** Applies changes in order. @throws NetlinkError; earlier transactions stay in effect */
  async change(changes: readonly Change[]): Promise<void> {
    for (const chunk of splitIntoChunks(changes))
      await this.#kernel.write(this.#buildRequests(chunk))
  }

  /** Removes the table. Established connections keep working. */
  async remove(): Promise<void> {
    await this.#kernel.remove()
  }

  #buildRequests(changes: readonly Change[]): NetlinkRequest[] {
    const removed = groupByMap(changes.flatMap((change) => change.removed))
    const added = groupByMap(changes.flatMap((change) => change.added))
    return [
      ...[...removed].flatMap(([map, elements]) =>
        deleteElements(this.#kernel.setRef(map), elements.map(encodeKey)),
      ),
      ...[...added].flatMap(([map, elements]) =>
        addElements(this.#kernel.setRef(map), elements.map(encodeElement)),
      ),
    ]
  }
}

/** Removes a balancer's tables in this process's namespace, if they exist. @throws NetlinkError */
export async function removeBalancerTables(native: Native, name: string): Promise<void> {
  await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter' })
  for (const family of ['ipv4', 'ipv6'] as const) {
    await new KernelRules({ socket }, balancerRules(name, family)).remove()
  }
}

function addToPlacements(found: Map<string, ReadPlacement>, element: Element): void {
  const { frontend } = element
  const text = formatFrontend(frontend)
  const placement = found.get(text) ?? emptyPlacement(frontend)
  found.set(text, placement)
  if (element.type === 'server') placement.chain = element.chain
  else placement.slots.set(element.slot, element.target)
}

function emptyPlacement(frontend: Frontend): ReadPlacement {
  return { frontend, chain: undefined, slots: new Map(), lost: new Set() }
}

function groupByMap(elements: readonly Element[]): Map<MapName, Element[]> {
  return Map.groupBy(elements, mapOf)
}

// Groups the changes into chunks of about CHUNK_ELEMENTS elements.
function* splitIntoChunks(changes: readonly Change[]): Generator<Change[]> {
  let chunk: Change[] = []
  let elements = 0
  for (const change of changes) {
    chunk.push(change)
    elements += change.removed.length + change.added.length
    if (elements < CHUNK_ELEMENTS) continue
    yield chunk
    chunk = []
    elements = 0
  }
  if (chunk.length > 0) yield chunk
}
