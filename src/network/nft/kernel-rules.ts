/**
 * Reads and writes one of our nftables tables in the kernel. The table's rules are current if it
 * contains the empty set that marks their version, and no rules were added or removed. A table that
 * an older daemon created, or that another program modified, is replaced.
 */
import { nftName } from '../../host/kernel-names.ts'
import { runNft } from '../../host/run-nft.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NFNL_SUBSYS_NFTABLES } from '../netlink/netfilter/nfnetlink.ts'
import { dumpElements, type KernelElement } from '../netlink/netfilter/nft-element.ts'
import { readElements } from '../netlink/netfilter/nft-element-reader.ts'
import {
  decodeTableName,
  deleteTable,
  dumpRules,
  dumpTables,
  type NftSetRef,
} from '../netlink/netfilter/nftables.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { TableRules } from './table-rules.ts'

/** The errors with which a kernel reports that it lacks nf_tables or the requested family. */
const NO_SUCH_FAMILY = ['EAFNOSUPPORT', 'EOPNOTSUPP', 'EPROTONOSUPPORT']

/** The namespace that holds the tables. */
export interface NftTarget {
  /** A socket of protocol `netfilter` in that namespace. */
  readonly socket: NetlinkSocket
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

export class KernelRules {
  readonly #target: NftTarget
  readonly #rules: TableRules

  constructor(target: NftTarget, rules: TableRules) {
    this.#target = target
    this.#rules = rules
  }

  /** Whether the kernel has exactly these rules. @throws NetlinkError */
  async areCurrent(): Promise<boolean> {
    const { table, versionSet, ruleCount } = this.#rules
    const { socket } = this.#target
    try {
      await socket.dump(dumpElements(this.setRef(versionSet)))
      return (await socket.dump(dumpRules(table))).length === ruleCount
    } catch (error) {
      if (isNetlinkError(error, 'ENOENT')) return false
      throw error
    }
  }

  /** Whether a table with this name exists, whatever its rules. @throws NetlinkError */
  async tableExists(): Promise<boolean> {
    const { family, name } = this.#rules.table
    try {
      const tables = await this.#target.socket.dump(dumpTables(family))
      return tables.map(decodeTableName).includes(name)
    } catch (error) {
      if (isNetlinkError(error, ...NO_SUCH_FAMILY)) return false
      throw error
    }
  }

  /** Runs the script that creates the table. @throws UNAVAILABLE, RUNTIME_FAILED */
  load(script: string): Promise<void> {
    return runNft(script, this.#target.netns)
  }

  /** Reads a set's elements. @throws NetlinkError ENOENT if the table does not exist */
  read(set: string): Promise<KernelElement[]> {
    return readElements(this.#target.socket, this.setRef(set))
  }

  /** Identifies one of the table's sets in a netlink request. */
  setRef(set: string): NftSetRef {
    return { table: this.#rules.table, set: nftName(set) }
  }

  /** Executes the requests atomically. @throws NetlinkError */
  async write(requests: readonly NetlinkRequest[]): Promise<void> {
    if (requests.length === 0) return
    await this.#target.socket.transaction(NFNL_SUBSYS_NFTABLES, requests)
  }

  /** Removes the table and returns whether it existed. @throws NetlinkError */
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
