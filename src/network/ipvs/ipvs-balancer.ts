/**
 * The IPVS load balancer driver. Each server is an IPVS firewall-mark service (`placement.ts`), and
 * `PacketMarks` marks the packets.
 *
 * - The first `apply` reads the kernel's table, so connections survive a restart and leftovers from
 *   an earlier run are found. After that, the driver trusts its in-memory model of the table and
 *   sends only the differences. It reads the table again every minute and after every error,
 *   because an error, especially ENOBUFS, does not say what was applied.
 * - We own a service if its mark belongs to a published port, to an address in `virtualRanges`, or
 *   to a desired server. Other services are never touched.
 * - A mark is removed before its service is deleted and installed after its service exists, so a
 *   marked packet always finds a service. A published port whose service failed gets no mark, so
 *   the userspace balancer handles it.
 * - Changes, checks and statistics run one at a time.
 */
import { release } from 'node:os'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Timer } from '../../base/clock.ts'
import { ipv4Range, isInRange } from '../../base/ipv4.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { HostSettings } from '../host-settings.ts'
import type { Native } from '../../host/addon.ts'
import { serviceText, type ServiceKey } from '../netlink/generic/ipvs.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { FlushTarget } from '../nftables/difference.ts'
import { flushFlows } from '../nftables/flows.ts'
import type {
  BalancerFailure,
  LoadBalancer,
  ServerChange,
  VirtualServer,
  Scheduler,
} from '../interfaces.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { diffServers } from '../servers/server-change.ts'
import { nativeSettings } from '../setting-access.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { AppliedMarks } from './applied-marks.ts'
import { KernelTable } from './kernel-table.ts'
import { setNamespaceSettings } from './namespace-settings.ts'
import type { PacketMarks } from './packet-marks.ts'
import { isPublishedMark, flipMarkFamily } from './placement.ts'
import { TableReconciler, type Rejections } from './table-reconciler.ts'
import { serverStatistics, type ServerStatistics } from './statistics.ts'
import { DesiredPlacements } from './desired-placements.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { StrayFlows } from '../nftables/stray-flows.ts'

/** Interval between checks of the whole table. */
const CHECK_INTERVAL_MS = 60_000

/** IPVS sends no events, so one service is looked up this often to notice `ipvsadm --clear`. */
const FLUSH_POLL_MS = 1_500

/** The default ranges for virtual addresses: all private-use ranges. */
const PRIVATE_RANGES: readonly string[] = [
  '10.0.0.0/8',
  '100.64.0.0/10',
  '172.16.0.0/12',
  '192.168.0.0/16',
  '198.18.0.0/15',
]

interface IpvsComponents extends ClockAndLog {
  readonly native: Native
  readonly marks: PacketMarks
  /** If omitted, only the periodic check finds the changes of other programs. */
  readonly repairs?: KernelRepairs | undefined
}

export interface IpvsOptions {
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** Schedulers that the kernel lacks, from `missingSchedulers`. Substitutes are used instead. */
  readonly missingSchedulers?: readonly Scheduler[]
  /** Records the changes to the namespace's settings. If omitted, the settings are not restored. */
  readonly settings?: HostSettings
  /**
   * The driver owns the IPVS services for addresses in these ranges, even before the first `apply`.
   */
  readonly virtualRanges?: readonly string[]
  /** Why this driver was chosen, for `info`. */
  readonly reason?: string
  /** Defaults to {@link CHECK_INTERVAL_MS}. */
  readonly checkIntervalMs?: number
}

/** Balances connections in the kernel with IPVS. */
export class IpvsBalancer implements LoadBalancer {
  readonly name = 'ipvs'
  readonly hasVirtualAddresses = true
  readonly reason: string
  readonly #components: IpvsComponents
  readonly #reconciler: TableReconciler
  readonly #desired: DesiredPlacements
  readonly #checkIntervalMs: number
  readonly #queue = new SerialQueue()
  #timer: Timer | undefined
  #pollTimer: Timer | undefined
  #watch: RepairWatch | undefined
  #isClosed = false
  /** Error messages for the servers that the kernel rejected, by server ID. */
  #rejections: Rejections = new Map()
  readonly #marks: AppliedMarks
  /** Netlink socket for connection tracking. */
  readonly #conntrack: NetlinkSocket
  /** Flows waiting to be flushed. */
  readonly #flowsToFlush: FlushTarget[] = []
  readonly #strayFlows: StrayFlows
  /** Whether `apply` has been called. Until then, the table holds an earlier run's state. */
  #hasApplied = false

  /** Opens the kernel's table and configures the namespace. @throws NetlinkError */
  static async open(components: IpvsComponents, options: IpvsOptions = {}): Promise<IpvsBalancer> {
    const { native, clock, log } = components
    const { netns } = options
    const slices = new TimeSlices(clock)
    const table = await KernelTable.open({ native, slices }, { netns })
    try {
      const { settings = new HostSettings(nativeSettings(native, netns)) } = options
      const missing = await setNamespaceSettings(settings, { release: release() })
      if (missing.length > 0) log.warn({ settings: missing }, 'kernel lacks some ipvs settings')
      const desired = new DesiredPlacements(slices, options.missingSchedulers)
      const tracking = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
      const balancer = new IpvsBalancer(components, { table, desired, slices, tracking }, options)
      await balancer.#startWatching()
      return balancer
    } catch (error) {
      table.close()
      throw error
    }
  }

  private constructor(
    components: IpvsComponents,
    dependencies: {
      readonly table: KernelTable
      readonly desired: DesiredPlacements
      readonly slices: TimeSlices
      readonly tracking: NetlinkSocket
    },
    options: IpvsOptions,
  ) {
    const { reason, checkIntervalMs, virtualRanges = PRIVATE_RANGES } = options
    this.#components = components
    this.#desired = dependencies.desired
    this.#conntrack = dependencies.tracking
    const { native } = components
    this.#strayFlows = new StrayFlows({ native, socket: this.#conntrack, netns: options.netns })
    this.#checkIntervalMs = checkIntervalMs ?? CHECK_INTERVAL_MS
    this.reason = reason ?? 'the kernel has IPVS'
    const isOurMark = createMarkFilter(virtualRanges)
    const isDesired = (key: ServiceKey): boolean =>
      this.#desired.service(serviceText(key)) !== undefined
    const isOurs = (key: ServiceKey): boolean =>
      key.type === 'mark' && (isOurMark(key.mark) || isDesired(key))
    this.#reconciler = new TableReconciler({ ...dependencies, isOurs })
    const isRejected = (id: string): boolean => this.#rejections.has(id)
    this.#marks = new AppliedMarks({
      marks: components.marks,
      desired: dependencies.desired,
      isRejected,
    })
    this.#startTimer()
  }

  /** @throws SHUTTING_DOWN after `close` */
  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.#enqueue(() => this.#change(diffServers(this.#desired.servers, desired)))
  }

  /** @throws SHUTTING_DOWN after `close` */
  change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    return this.#enqueue(() => this.#change(change))
  }

  /** Returns the kernel's counters for the servers and their backends. @throws NetlinkError */
  statistics(): Promise<readonly ServerStatistics[]> {
    return this.#enqueue(async () => {
      const statistics: ServerStatistics[] = []
      for await (const listed of this.#reconciler.list()) {
        const found = serverStatistics(listed, this.#desired)
        if (found !== undefined) statistics.push(found)
      }
      return statistics
    })
  }

  /**
   * Checks the kernel's table and repairs it, and returns whether that was necessary. Does nothing
   * before the first `apply`. @throws SwarmError
   */
  check(): Promise<boolean> {
    return this.#enqueue(async () => {
      if (!this.#hasApplied) return false
      const { repaired, rejected } = await this.#reconciler.check()
      this.#setRejected(rejected)
      await this.#marks.install()
      const areMarksRepaired = await this.#components.marks.check()
      const isRepaired = repaired > 0 || areMarksRepaired
      if (isRepaired) this.#strayFlows.markDirty(this.#desired.servers.values())
      await this.#flushFlows()
      if (!isRepaired) return false
      this.#components.log.warn({ operations: repaired, areMarksRepaired }, 'ipvs table repaired')
      return true
    })
  }

  /** Removes all of our state from the kernel. Call `close` afterwards. @throws SwarmError */
  async remove(): Promise<void> {
    this.#watch?.stop()
    await this.apply([])
    await this.#enqueue(() => this.#components.marks.remove())
  }

  /** Closes the driver. The kernel keeps balancing. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#pollTimer?.cancel()
    this.#watch?.stop()
    await this.#queue.settled()
    this.#components.marks.close()
    this.#conntrack.close()
    await this.#reconciler.close()
  }

  async #change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    const { services, marks, dropped } = await this.#desired.change(change)
    this.#flowsToFlush.push(...dropped)
    this.#strayFlows.markDirty(change.set)
    this.#hasApplied = true
    this.#reconciler.markDirty(services)
    this.#marks.markDirty(marks)
    await this.#marks.removeStale()
    this.#setRejected((await this.#reconciler.reconcile()).rejected)
    await this.#marks.install()
    await this.#flushFlows()
    const rejections = [...this.#rejections].map(([id, message]) => ({ id, message }))
    return [...this.#desired.failures(), ...rejections]
  }

  /** Flushes stray flows and those to removed backends, which would otherwise have to expire. */
  async #flushFlows(): Promise<void> {
    const dropped = this.#flowsToFlush.splice(0)
    try {
      await flushFlows(this.#conntrack, dropped)
      await this.#strayFlows.flush(this.#desired.servers)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.warn({ err: error }, 'could not flush tracked flows')
    }
  }

  #setRejected(rejections: Rejections): void {
    const ids = new Set(rejections.keys()).symmetricDifference(new Set(this.#rejections.keys()))
    this.#rejections = rejections
    this.#marks.markDirty([...ids].flatMap((id) => this.#desired.markOf(id) ?? []))
  }

  async #startWatching(): Promise<void> {
    const { repairs, marks } = this.#components
    if (repairs === undefined) return
    const filter = marks.events ?? { sockets: {}, isAffectedBy: () => false }
    const target = { subject: 'the IPVS services', repair: () => this.check() }
    this.#watch = await repairs.watch(target, filter)
    this.#schedulePoll()
  }

  #schedulePoll(): void {
    if (this.#isClosed) return
    this.#pollTimer = this.#components.clock.after(FLUSH_POLL_MS, () => void this.#poll())
  }

  async #poll(): Promise<void> {
    try {
      if (await this.#enqueue(() => this.#reconciler.wasFlushed())) this.#watch?.request()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      // The check reports the error if it lasts.
      this.#watch?.request()
    }
    this.#schedulePoll()
  }

  /** Runs periodic checks until closed. A failed check is logged, and later checks still run. */
  #startTimer(): void {
    const { clock, log } = this.#components
    this.#timer = clock.after(this.#checkIntervalMs, () => {
      this.check()
        .catch((error: unknown) => {
          if (!isSwarmError(error)) throw error
          if (!this.#isClosed) log.warn({ err: error }, 'could not check the ipvs table')
        })
        .finally(() => {
          if (!this.#isClosed) this.#startTimer()
        })
    })
  }

  /** Runs `task` after all earlier tasks have finished. */
  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    return this.#queue.run(() => {
      if (this.#isClosed) throw new SwarmError('SHUTTING_DOWN', 'load balancer: closed')
      return task()
    })
  }
}

/** Returns a predicate for the marks of published ports and of addresses in the ranges. */
function createMarkFilter(ranges: readonly string[]): (mark: number) => boolean {
  const parsed = ranges.map(ipv4Range)
  const isInside = (mark: number): boolean => parsed.some((range) => isInRange(mark, range))
  return (mark) => isPublishedMark(mark) || isInside(mark) || isInside(flipMarkFamily(mark))
}
