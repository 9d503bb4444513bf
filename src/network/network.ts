/**
 * Reconciles the load balancer with the store. It applies the full desired state once, then the
 * incremental changes caused by commits, local tasks, links and the host's addresses
 * (`server-derivation.ts`).
 */
import type { Timer } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import type { StoreView } from '../store/view.ts'
import type { AddressWatch } from './address-watch.ts'
import type { AppliedProgress } from './drain/progress.ts'
import type { BalancerFailure, LoadBalancer, ServerChange, VirtualServer } from './interfaces.ts'
import type { OwnTasks } from './own-tasks.ts'
import { FallbackDrains } from './servers/fallback-drains.ts'
import { servedPorts } from './servers/served-ports.ts'
import { ServerDerivation } from './servers/server-derivation.ts'
import { StoreFollower } from './store-follower.ts'
import { TimeSlices } from '../base/time-slices.ts'
import type { TunnelReachability } from './paths/tunnel-prober.ts'
import type { NetworkOptions } from './servers/desired-servers.ts'
import type { LinkState } from './servers/usable-links.ts'
import type { ClockAndLog } from '../base/components.ts'

/**
 * Interval between readings of the host's addresses while a port depends on them. Without the
 * addon, no event announces a change.
 */
export const ADDRESS_POLL_MS = 60_000

/** This host's addresses other than loopback. */
export type HostAddresses = Pick<AddressWatch, 'read' | 'onChange'>

/** Reports the reachability of other nodes. */
export interface PeerLinks {
  linkTo(nodeId: string): LinkState
  /** Returns which packet sizes the overlay tunnel delivers to a node. Defaults to all sizes. */
  reachabilityOf?(nodeId: string): TunnelReachability
  /** Calls `listener` after each change. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void
}

interface NetworkComponents extends ClockAndLog {
  readonly store: StoreView
  readonly balancer: LoadBalancer
  /** If omitted, the state of this node's tasks is read from the store. */
  readonly ownTasks?: OwnTasks
  /** If omitted, every node is assumed to be reachable. */
  readonly links?: PeerLinks
  /** If omitted, the host has only loopback addresses. */
  readonly addressWatch?: HostAddresses
  /** Keeps idle UDP flows in the kernel for longer (`late-replies.ts`). */
  readonly raiseUdpTimeouts?: () => Promise<void>
  /** Called after the desired servers have changed. */
  readonly onApplied?: () => void
  /** Called after each attempt, which may have changed the problems. */
  readonly onPass?: () => void
}

/** {@link NetworkOptions} plus the kernel's capabilities. */
interface ReconcilerOptions extends NetworkOptions {
  /** Whether the kernel has routes to the tasks on other nodes. */
  readonly routed?: boolean
}

/** The load balancer's state, for `info`. */
interface NetworkStatus {
  readonly driver: LoadBalancer['name']
  readonly reason: string
  readonly servers: number
  readonly failures: readonly BalancerFailure[]
}

/** Keeps a load balancer in sync with the store. */
export class NetworkReconciler {
  readonly #components: NetworkComponents
  readonly #derivation: ServerDerivation
  readonly #follower: StoreFollower
  readonly #drains: FallbackDrains
  /** Whether the full desired state has been applied once. */
  #hasApplied = false
  #failures: readonly BalancerFailure[] = []
  #unsubscribe: (() => void) | undefined
  #addressPoll: Timer | undefined

  constructor(components: NetworkComponents, options: ReconcilerOptions) {
    this.#components = components
    const { store, ownTasks, links, clock, balancer, addressWatch } = components
    const { hasVirtualAddresses } = balancer
    this.#drains = new FallbackDrains(clock, (serviceId) => {
      this.#derivation.onDrainExpired(serviceId)
      this.#follower.markDirty()
    })
    const derivation = new ServerDerivation(
      {
        store,
        drains: this.#drains,
        slices: new TimeSlices(clock),
        ownTasks: ownTasks && (() => ownTasks.tasks()),
        linkTo: links && ((id) => links.linkTo(id)),
        reachabilityOf: links && ((id) => links.reachabilityOf?.(id) ?? 'all'),
        hostAddresses: addressWatch && (() => addressWatch.read()),
      },
      { ...options, hasVirtualAddresses },
    )
    this.#derivation = derivation
    const pass = (): Promise<boolean> => this.#apply()
    this.#follower = new StoreFollower({ ...components, derivation, pass })
  }

  /** Tracks how much of the store's state has been applied to the balancer. */
  get progress(): AppliedProgress {
    return this.#follower.progress
  }

  /** Applies the store's current state and starts following changes. */
  start(): void {
    this.#unsubscribe ??= this.#components.addressWatch?.onChange(() => this.#checkAddresses())
    this.#follower.start()
  }

  /** Stops following changes. The balancer keeps its state until its owner closes it. */
  async stop(): Promise<void> {
    this.#unsubscribe?.()
    await this.#follower.stop()
    this.#drains.close()
    this.#addressPoll?.cancel()
  }

  /** Tries again to open the ports that failed, which their holder may have freed since. */
  async retry(): Promise<void> {
    if (this.#failures.length > 0) await this.#follower.ensure()
  }

  /** Returns the desired servers. */
  servers(): readonly VirtualServer[] {
    return [...this.#derivation.servers.values()]
  }

  /** Returns the published ports that work on `address`, or would if this host had it. */
  servedPorts(address: string): readonly string[] {
    const linkTo = (id: string): LinkState => this.#components.links?.linkTo(id) ?? 'direct'
    const servers = this.#derivation.serversWith(address)
    return servedPorts({ servers, failures: this.#failures, linkTo }, address)
  }

  /** Returns the active driver, the number of servers and any failures. */
  status(): NetworkStatus {
    const { name, reason } = this.#components.balancer
    return {
      driver: name,
      reason,
      servers: this.#derivation.servers.size,
      failures: this.#failures,
    }
  }

  #checkAddresses(): void {
    this.#addressPoll?.cancel()
    this.#addressPoll = undefined
    if (!this.#derivation.usesHostAddresses) return
    this.#derivation.onHostAddressesChanged()
    this.#follower.markDirty()
  }

  /** Runs one pass and returns whether it ended without failures. */
  async #apply(): Promise<boolean> {
    const change = await this.#derivation.refresh()
    if (this.#derivation.usesHostAddresses) {
      const { clock } = this.#components
      this.#addressPoll ??= clock.after(ADDRESS_POLL_MS, () => this.#checkAddresses())
    }
    if (this.#derivation.expectsLateReplies && this.#components.balancer.name !== 'userspace') {
      await this.#components.raiseUdpTimeouts?.()
    }
    const isEmpty = change.set.length + change.removed.length === 0
    if (isEmpty && this.#hasApplied && this.#failures.length === 0) return true
    this.#logFailureChanges(await this.#applyToBalancer(change))
    if (!isEmpty) this.#components.onApplied?.()
    return this.#failures.length === 0
  }

  /** If the whole driver fails, the failure is reported for every server. */
  async #applyToBalancer(change: ServerChange): Promise<readonly BalancerFailure[]> {
    const { balancer } = this.#components
    const { servers } = this.#derivation
    try {
      if (this.#hasApplied) return await balancer.change(change)
      this.#hasApplied = true
      return await balancer.apply([...servers.values()])
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return [...servers.keys()].map((id) => ({ id, message: error.message }))
    }
  }

  /** Logs failures only when they appear or clear. */
  #logFailureChanges(failures: readonly BalancerFailure[]): void {
    const { log } = this.#components
    const before = new Set(this.#failures.map((failure) => failure.message))
    const current = new Set(failures.map((failure) => failure.message))
    for (const failure of failures) {
      if (!before.has(failure.message)) log.warn({ ...failure }, 'published port is not working')
    }
    for (const failure of this.#failures) {
      if (!current.has(failure.message))
        log.info({ server: failure.id }, 'published port is working again')
    }
    this.#failures = failures
  }
}
