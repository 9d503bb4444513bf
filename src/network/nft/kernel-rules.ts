/**
 * A table of ours in the kernel. Its rules are ours when the set that names their version is there
 * and nobody added or removed any; an older daemon's, or what somebody changed, is replaced.
 */
import { runNft } from '../../host/run-nft.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NFNL_SUBSYS_NFTABLES } from '../netlink/netfilter/nfnetlink.ts'
import { dumpElements } from '../netlink/netfilter/nft-element.ts'
import type { KernelElement } from '../netlink/netfilter/nft-element.ts'
import { readElements } from '../netlink/netfilter/nft-element-reader.ts'
import {
  decodeTableName,
  deleteTable,
  dumpRules,
  dumpTables,
} from '../netlink/netfilter/nftables.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { TableRules } from './table-rules.ts'

/** How a kernel says that it has no nf_tables, or not this family of it. */
const NO_SUCH_FAMILY = ['EAFNOSUPPORT', 'EOPNOTSUPP', 'EPROTONOSUPPORT']

/** Where tables are. */
export interface NftPlace {
  /** Of protocol `netfilter`, in the namespace. */
  readonly socket: NetlinkSocket
  /** Path of the network namespace; without one this process's. */
  readonly netns?: string | undefined
}

/** One table. */
export class KernelRules {
  readonly #place: NftPlace
  readonly #rules: TableRules

  constructor(place: NftPlace, rules: TableRules) {
    this.#place = place
    this.#rules = rules
  }

  /** Whether the kernel has these very rules. @throws NetlinkError */
  async areUp(): Promise<boolean> {
    const { table, versionSet, ruleCount } = this.#rules
    const { socket } = this.#place
    try {
      await socket.dump(dumpElements({ table, set: versionSet }))
      return (await socket.dump(dumpRules(table))).length === ruleCount
    } catch (error) {
      if (isNetlinkError(error, 'ENOENT')) return false
      throw error
    }
  }

  /** Whether there is a table of this name, whatever its rules. @throws NetlinkError */
  async isTableThere(): Promise<boolean> {
    const { family, name } = this.#rules.table
    try {
      const tables = await this.#place.socket.dump(dumpTables(family))
      return tables.map(decodeTableName).includes(name)
    } catch (error) {
      if (isNetlinkError(error, ...NO_SUCH_FAMILY)) return false
      throw error
    }
  }

  /** Runs the script that makes the table. @throws UNAVAILABLE, RUNTIME_FAILED */
  load(script: string): Promise<void> {
    return runNft(script, this.#place.netns)
  }

  /** The elements of a set. @throws NetlinkError ENOENT when there is no table */
  read(set: string): Promise<KernelElement[]> {
    return readElements(this.#place.socket, { table: this.#rules.table, set })
  }

  /** Does all requests or none. @throws NetlinkError */
  async write(requests: readonly NetlinkRequest[]): Promise<void> {
    if (requests.length === 0) return
    await this.#place.socket.transaction(NFNL_SUBSYS_NFTABLES, requests)
  }

  /** Removes the table; whether there was one. @throws NetlinkError */
  async remove(): Promise<boolean> {
    try {
      await this.write([deleteTable(this.#rules.table)])
      return true
    } catch (error) {
      if (isNetlinkError(error, 'ENOENT', ...NO_SUCH_FAMILY)) return false
      throw error
    }
  }
}
