/** Marks packets with a table of nftables that is this driver's own. */
import type { Native } from '../../host/addon.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { MirroredTable } from '../nft/mirrored-table.ts'
import type { SetElement } from '../nft/set-element.ts'
import { markElements, markRules } from './mark-rules.ts'
import type { MarkMap } from './mark-rules.ts'
import type { MarkChange, PacketMarks } from './packet-marks.ts'
import type { PacketMark } from './placement.ts'

/** Where the table is. */
interface NftMarksOptions {
  /** The table's name: `skein_<8>_lb`. */
  readonly table: string
  /** Path of the network namespace; without one this process's. */
  readonly netns?: string | undefined
}

/** Marks packets with nftables. */
export class NftMarks implements PacketMarks {
  readonly #socket: NetlinkSocket
  readonly #table: MirroredTable<MarkMap>

  private constructor(socket: NetlinkSocket, { table, netns }: NftMarksOptions) {
    this.#socket = socket
    this.#table = new MirroredTable({ socket, netns }, markRules(table))
  }

  /** Makes the table; one that an earlier run left marks on until `apply`. @throws SwarmError */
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

  async apply(wanted: readonly PacketMark[]): Promise<void> {
    const whole: Record<MarkMap, SetElement[]> = {
      vips: [],
      vips6: [],
      ports: [],
      ports6: [],
      given: [],
    }
    for (const { set, element } of wanted.flatMap(markElements)) whole[set].push(element)
    await this.#table.change({ whole })
  }

  async change({ given, taken }: MarkChange): Promise<void> {
    const gone = taken.flatMap(markElements).map((one) => ({ ...one, isDesired: false }))
    const come = given.flatMap(markElements).map((one) => ({ ...one, isDesired: true }))
    await this.#table.change({ single: [...gone, ...come] })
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
