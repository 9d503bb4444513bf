/** Marks packets using an nftables table that this driver owns. */
import type { Native } from '../../host/addon.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { MirroredTable } from '../nft/mirrored-table.ts'
import type { SetElement } from '../nft/set-element.ts'
import { markElements, markRules } from './mark-rules.ts'
import type { MarkMap } from './mark-rules.ts'
import type { MarkChange, PacketMarks } from './packet-marks.ts'
import type { PacketMark } from './placement.ts'

interface NftMarksOptions {
  /** The table's name: `skein_<8>_lb`. */
  readonly table: string
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

export class NftMarks implements PacketMarks {
  readonly #socket: NetlinkSocket
  readonly #table: MirroredTable<MarkMap>

  private constructor(socket: NetlinkSocket, { table, netns }: NftMarksOptions) {
    this.#socket = socket
    this.#table = new MirroredTable({ socket, netns }, markRules(table))
  }

  /**
   * Creates the table. A table left by an earlier run keeps marking packets until `apply` is
   * called.
   * @throws SwarmError
   */
  static async open(native: Native, options: NftMarksOptions): Promise<NftMarks> {
    const { netns } = options
    const socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
    const marks = new NftMarks(socket, options)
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
      given: [],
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
