/**
 * The nftables implementation of the load balancer, for kernels without IPVS. It performs DNAT
 * through maps in its own table (`base-ruleset.ts`), where only the elements change
 * (`kernel-table.ts`). There is one table per family; the IPv6 table is created for the first
 * server that needs it.
 *
 * Invariants:
 * - Changes run one at a time.
 * - If the contents of the kernel's table are not known, the table is read before anything is
 *   written. It is read at start-up, after another program has changed it, and after any
 *   error, because a request that appeared to fail may still have been executed.
 * - Closing the driver leaves the table in place, so a daemon restart drops no connections, and the
 *   previous state is recovered from the table itself.
 * - A table from another release stays in force until the desired state is known.
 * - Other programs' tables are never touched.
 * - Connections to a removed backend are flushed only after the table has stopped pointing at that
 *   backend, and a flush stays pending until it succeeds. The same applies to connections that a
 *   lost backend never answered.
 */
import { assert } from '../../base/assert.ts'
import type { Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { Native } from '../../host/addon.ts'
import { ChangeWatch } from '../netlink/change-watch.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { readSysctl } from '../netlink/sysctl.ts'
import type {
  AddressFamily,
  BalancerFailure,
  LoadBalancer,
  ServerChange,
  VirtualServer,
} from '../interfaces.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { diffServers } from '../servers/server-change.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { diffPlacements, remainingFlush, type Change, type FlushTarget } from './difference.ts'
import { flushFlows } from './flows.ts'
import { KernelTable, type Placements, type ReadPlacement } from './kernel-table.ts'
import { formatFrontend, formatTarget, type Placement } from './placement.ts'
import { DesiredFrontends } from './desired-frontends.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { StrayFlows } from './stray-flows.ts'

/** Interval between comparisons of the kernel's table with the desired state. */
const VERIFY_INTERVAL_MS = 60_000

/** A sysctl that exists only if the kernel can track SCTP connections. */
const SCTP_SETTING = 'net/netfilter/nf_conntrack_sctp_timeout_established'

interface NftablesComponents extends ClockAndLog {
  readonly native: Native
  /** If omitted, only the periodic check finds the changes of other programs. */
  readonly repairs?: KernelRepairs | undefined
}

/** Options of {@link NftablesBalancer.open}. */
interface NftablesOptions {
  /** The table's name, of the form `skein_<8 characters>_lb`. */
  readonly table: string
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** The reason for choosing this driver, shown by `info`. */
  readonly reason?: string
}

/** Balances connections in the kernel without IPVS. */
export class NftablesBalancer implements LoadBalancer {
  readonly name = 'nftables'
  readonly hasVirtualAddresses = true
  readonly reason: string
  readonly #components: NftablesComponents
  readonly #socket: NetlinkSocket
  readonly #changes: ChangeWatch
  readonly #tables: Readonly<Record<AddressFamily, KernelTable>>
  /** Whether the IPv6 table exists. */
  #hasIpv6 = false
  /** Whether the kernel tracks SCTP, which is required for rewriting its ports. */
  #hasSctp = false
  readonly #slices: TimeSlices
  readonly #desired: DesiredFrontends
  /** Whether a desired state has been received. No elements are changed before then. */
  #hasDesiredState = false
  /** Keys of the frontends that have changed since the last successful write. */
  readonly #dirtyKeys = new Set<string>()
  /** The kernel's current placements, if known. */
  #kernelPlacements: Placements | undefined
  /** Backends whose connections still have to be flushed, by key. */
  readonly #pendingFlushes = new Map<string, FlushTarget>()
  readonly #strayFlows: StrayFlows
  readonly #queue = new SerialQueue()
  #timer: Timer | undefined
  #watch: RepairWatch | undefined
  #isClosed = false

  /**
   * Creates the table or adopts the existing one.
   * @throws UNAVAILABLE without `nft`, RUNTIME_FAILED if the kernel lacks a feature that the rules
   * need, NetlinkError
   */
  static async open(
    components: NftablesComponents,
    options: NftablesOptions,
  ): Promise<NftablesBalancer> {
    assert(/^[a-z_][a-z0-9_]*$/.test(options.table), `nft table "${options.table}"`)
    const { netns } = options
    const socket = await NetlinkSocket.open(components.native, { protocol: 'netfilter', netns })
    const balancer = new NftablesBalancer(components, socket, options)
    try {
      await balancer.#tables.ipv4.ensure()
      balancer.#hasSctp = await tracksSctp(components.native, netns)
    } catch (error) {
      socket.close()
      throw error
    }
    balancer.#watch = await components.repairs?.watch(
      { subject: `the table ${options.table}`, repair: async () => (await balancer.verify()) > 0 },
      {
        sockets: { netfilter: socket },
        isAffectedBy: (event) => event.type === 'table' && event.name === options.table,
      },
    )
    balancer.#scheduleVerify()
    return balancer
  }

  private constructor(
    components: NftablesComponents,
    socket: NetlinkSocket,
    options: NftablesOptions,
  ) {
    this.#components = components
    this.#socket = socket
    this.#changes = new ChangeWatch(socket)
    this.#slices = new TimeSlices(components.clock)
    const { table, netns } = options
    this.#strayFlows = new StrayFlows({ native: components.native, socket, netns })
    const target = { socket, netns, slices: this.#slices }
    this.#tables = {
      ipv4: new KernelTable(target, { table, family: 'ipv4' }),
      ipv6: new KernelTable(target, { table, family: 'ipv6' }),
    }
    this.#desired = new DesiredFrontends(this.#slices, { hasSctp: () => this.#hasSctp })
    this.reason = options.reason ?? 'this kernel has no IPVS'
  }

  /** @throws NetlinkError or the errors of `open`, if the table as a whole cannot be changed */
  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.#enqueue(() => this.#change(diffServers(this.#desired.servers, desired)))
  }

  /** @throws the same errors as `apply` */
  change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    return this.#enqueue(() => this.#change(change))
  }

  /** Reads and repairs the kernel's table. Returns the number of frontends that were repaired. */
  verify(): Promise<number> {
    return this.#enqueue(async () => {
      this.#kernelPlacements = undefined
      const repaired = await this.#reconcile()
      if (repaired > 0) this.#strayFlows.markDirty(this.#desired.servers.values())
      await this.#strayFlows.flush(this.#desired.servers)
      return repaired
    })
  }

  /**
   * Stops the driver, leaving the table and its connections in place. Safe to call more than once.
   */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#watch?.stop()
    await this.#queue.settled()
    this.#socket.close()
  }

  /**
   * Removes the table and closes the driver. Established connections last until they are closed.
   */
  async remove(): Promise<void> {
    this.#watch?.stop()
    await this.#enqueue(async () => {
      for (const table of Object.values(this.#tables)) await table.remove()
    })
    await this.close()
  }

  async #change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    for (const key of await this.#desired.change(change)) this.#dirtyKeys.add(key)
    this.#hasDesiredState = true
    this.#strayFlows.markDirty(change.set)
    const problems = await this.#ensureIpv6()
    await this.#reconcile()
    await this.#strayFlows.flush(this.#desired.servers)
    return [...this.#desired.problems(), ...problems]
  }

  /**
   * Creates the IPv6 table if it is needed. If that fails, returns an error for each IPv6 server.
   */
  async #ensureIpv6(): Promise<BalancerFailure[]> {
    if (this.#hasIpv6 || this.#desired.ipv6.size === 0) return []
    try {
      await this.#tables.ipv6.ensure()
      this.#hasIpv6 = true
      // The table may contain elements from an earlier daemon.
      this.#kernelPlacements = undefined
      return []
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const message = `IPv6: ${errorText(error)}`
      return [...this.#desired.ipv6.values()].map((id) => ({ id, message }))
    }
  }

  /** Returns a frontend's desired placement, or undefined if its family has no table. */
  #placementOf(key: string): Placement | undefined {
    const hasTable = this.#hasIpv6 || !this.#desired.ipv6.has(key)
    return hasTable ? this.#desired.placements.get(key) : undefined
  }

  /** Brings the kernel's table to the desired state. Returns the number of changed frontends. */
  async #reconcile(): Promise<number> {
    const { log } = this.#components
    if (this.#kernelPlacements !== undefined) {
      try {
        return await this.#applyChanges(this.#kernelPlacements, this.#dirtyKeys)
      } catch (error) {
        if (!isSwarmError(error)) throw error
        log.warn({ err: error }, 'reading the nft table again after an error')
      }
    }
    return this.#resynchronise()
  }

  /** Reads the kernel's table and brings it to the desired state. */
  async #resynchronise(): Promise<number> {
    if (!this.#hasDesiredState) return 0
    this.#hasIpv6 ||= await this.#tables.ipv6.exists()
    const found = new Map<string, ReadPlacement>()
    let restored = 0
    for (const family of this.#hasIpv6 ? (['ipv4', 'ipv6'] as const) : (['ipv4'] as const)) {
      const table = this.#tables[family]
      if (!(await table.isCurrent())) restored += await this.#replaceTable(family)
      await table.readInto(found)
    }
    const keys = new Set([...found.keys(), ...this.#desired.placements.keys()])
    return restored + (await this.#applyChanges(found, keys))
  }

  /** Replaces a missing, damaged or outdated table. Returns the number of its frontends. */
  async #replaceTable(family: AddressFamily): Promise<number> {
    const all = await this.#computeChanges(new Map(), new Set(this.#desired.placements.keys()))
    const changes = all.filter((change) => change.family === family)
    await this.#tables[family].replace(changes.flatMap(({ added }) => added))
    this.#strayFlows.markDirty(this.#desired.servers.values())
    this.#components.log.info({ family }, 'nft table replaced')
    return changes.length
  }

  /**
   * Moves the frontends in `keys` from the state in `kernel` to the desired state. The kernel's
   * state counts as unknown until this succeeds.
   */
  async #applyChanges(kernel: Placements, keys: ReadonlySet<string>): Promise<number> {
    this.#kernelPlacements = undefined
    this.#cancelObsoleteFlushes()
    const changes = await this.#computeChanges(kernel, keys)
    const written = changes.filter(({ removed, added }) => removed.length + added.length > 0)
    for (const [family, familyChanges] of Map.groupBy(written, (change) => change.family)) {
      await this.#tables[family].change(familyChanges)
    }
    await this.#flushDropped()
    for (const key of keys) {
      const desired = this.#placementOf(key)
      if (desired === undefined) kernel.delete(key)
      else kernel.set(key, desired)
    }
    this.#dirtyKeys.clear()
    this.#kernelPlacements = kernel
    return written.length
  }

  /** Computes the changes, and records the backends whose connections must be flushed. */
  async #computeChanges(kernel: Placements, keys: ReadonlySet<string>): Promise<Change[]> {
    const changes: Change[] = []
    for (const key of keys) {
      await this.#slices.maybeYield()
      const change = diffPlacements(kernel.get(key), this.#placementOf(key))
      if (change === undefined) continue
      for (const entry of change.dropped) this.#pendingFlushes.set(droppedKey(entry), entry)
      changes.push(change)
    }
    return changes
  }

  /** Flushes the connections of dropped backends. */
  async #flushDropped(): Promise<void> {
    if (this.#pendingFlushes.size === 0) return
    await flushFlows(this.#socket, [...this.#pendingFlushes.values()])
    this.#pendingFlushes.clear()
  }

  /**
   * Cancels pending flushes from an earlier attempt for backends that have since been added back.
   */
  #cancelObsoleteFlushes(): void {
    for (const [key, entry] of this.#pendingFlushes) {
      const remaining = remainingFlush(entry, this.#placementOf(formatFrontend(entry.frontend)))
      if (remaining === undefined) this.#pendingFlushes.delete(key)
      else this.#pendingFlushes.set(key, remaining)
    }
  }

  #scheduleVerify(): void {
    if (this.#isClosed) return
    this.#timer = this.#components.clock.after(VERIFY_INTERVAL_MS, () => {
      void this.#verifyByTimer().finally(() => this.#scheduleVerify())
    })
  }

  async #verifyByTimer(): Promise<void> {
    const { log } = this.#components
    try {
      if (!(await this.#changes.mayHaveChanged()) && this.#kernelPlacements !== undefined) return
      const repaired = await this.verify()
      if (repaired > 0) log.warn({ repaired }, 'nft table repaired')
    } catch (error) {
      if (this.#isClosed) return
      // The next verification or `apply` tries again.
      log.warn({ err: error }, 'cannot verify the nft table')
    }
  }

  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    if (this.#isClosed) {
      return Promise.reject(new SwarmError('SHUTTING_DOWN', 'load balancer: closed'))
    }
    return this.#queue.run(task)
  }
}

function droppedKey({ frontend, target }: FlushTarget): string {
  return `${formatFrontend(frontend)} ${formatTarget(target)}`
}

async function tracksSctp(native: Native, netns: string | undefined): Promise<boolean> {
  try {
    await readSysctl(native, { name: SCTP_SETTING, netns })
    return true
  } catch (error) {
    if (isNetlinkError(error, 'ENOENT')) return false
    throw error
  }
}
