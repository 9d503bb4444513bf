/** Marks packets using an nftables table that this driver owns. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Native } from '../../host/addon.ts'
import { runNft } from '../../host/run-nft.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { MirroredTable } from '../nft/mirrored-table.ts'
import type { SetElement } from '../nft/set-element.ts'
import { removalScript } from '../nft/table-rules.ts'
import type { EventFilter } from '../repair/kernel-repairs.ts'
import { markElements, markRules, type MarkMap } from './mark-rules.ts'
import type { MarkChange, PacketMarks } from './packet-marks.ts'
import type { PacketMark } from './placement.ts'

interface NftMarksOptions {
  /** The table's name: `skein_<8>_lb`. */
  readonly table: string
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

export class NftMarks implements PacketMarks {
  /** Why half-closed connections expire after 60 s, or undefined if they do not. */
  readonly halfCloseProblem: string | undefined
  readonly events: EventFilter
  readonly #socket: NetlinkSocket
  readonly #table: MirroredTable<MarkMap>

  private constructor(
    socket: NetlinkSocket,
    { table, netns }: NftMarksOptions,
    halfCloseProblem: string | undefined,
  ) {
    this.halfCloseProblem = halfCloseProblem
    this.events = {
      sockets: { netfilter: socket },
      isAffectedBy: (event) => event.type === 'table' && event.name === table,
    }
    this.#socket = socket
    this.#table = new MirroredTable(
      { socket, netns },
      markRules(table, halfCloseProblem === undefined),
    )
  }

  /**
   * Creates the table. A table left by an earlier run keeps marking packets until `apply` is
   * called.
   * @throws SwarmError
   */
  static async open(native: Native, options: NftMarksOptions): Promise<NftMarks> {
    const { netns } = options
    const halfCloseProblem = await probeHalfCloseRules(options)
    const socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
    const marks = new NftMarks(socket, options, halfCloseProblem)
    try {
      await marks.#table.ensure()
      return marks
    } catch (error) {
      socket.close()
      throw error
    }
  }

  async apply(desired: readonly PacketMark[]): Promise<void> {
    const fullSets: Record<MarkMap, SetElement[]> = {
      vips: [],
      vips6: [],
      ports: [],
      ports6: [],
      bound: [],
      bound6: [],
      given: [],
      closed: [],
    }
    for (const { set, element } of desired.flatMap(markElements)) fullSets[set].push(element)
    await this.#table.change({ fullSets })
  }

  async change(change: MarkChange): Promise<void> {
    const removed = change.removed
      .flatMap(markElements)
      .map((entry) => ({ ...entry, isDesired: false }))
    const added = change.added.flatMap(markElements).map((entry) => ({ ...entry, isDesired: true }))
    await this.#table.change({ updates: [...removed, ...added] })
  }

  async check(): Promise<boolean> {
    return (await this.#table.check()) > 0
  }

  async remove(): Promise<void> {
    await this.#table.remove()
  }

  close(): void {
    this.#socket.close()
  }
}

/**
 * Returns the reason if the kernel or `nft` rejects the rules, as a kernel without conntrack labels
 * does. The trial table is created and removed in one transaction, so no packet sees it.
 */
async function probeHalfCloseRules({ table, netns }: NftMarksOptions): Promise<string | undefined> {
  const rules = markRules(`${table}_trial`, true)
  try {
    await runNft(rules.script(() => '') + removalScript(rules.table), netns)
    return undefined
  } catch (error) {
    if (!isSwarmError(error, 'RUNTIME_FAILED')) throw error
    return errorText(error)
  }
}
