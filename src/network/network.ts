/**
 * Keeps the load balancer as the store wants it: applies the whole wanted state once, then what
 * commits, this node's tasks and links change in it (`server-derivation.ts`).
 */
import type { Clock } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { StoreView } from '../store/view.ts'
import type { Programmed } from './drain/progress.ts'
import type { BalancerFault, LoadBalancer, ServerChange } from './ports.ts'
import type { OwnTasks } from './own-tasks.ts'
import { ServerDerivation } from './servers/server-derivation.ts'
import { StoreFollower } from './store-follower.ts'
import { TimeSlices } from './time-slices.ts'
import type { Passing } from './paths/tunnel-trial.ts'
import type { LinkState, NetworkOptions } from './servers/desired-servers.ts'

/** How other nodes can be reached. */
export interface PeerLinks {
  linkTo(nodeId: string): LinkState
  /** What the overlay's tunnel to a node lets through; absent: all. */
  passingTo?(nodeId: string): Passing
  /** Calls `listener` after each change; returns the undo. */
  onChange(listener: () => void): () => void
}

/** What the reconciler needs. */
interface NetworkComponents {
  readonly store: StoreView
  readonly balancer: LoadBalancer
  readonly log: Logger
  readonly clock: Clock
  /** Absent: this node's tasks are as the store says. */
  readonly ownTasks?: OwnTasks
  /** Absent: every node has a link. */
  readonly links?: PeerLinks
}

/** {@link NetworkOptions}, and what the kernel does. */
interface ReconcilerOptions extends NetworkOptions {
  /** Whether other nodes' tasks are reached by the kernel's routes. */
  readonly routed?: boolean
}

/** The load balancer's state, for `info`. */
interface NetworkStatus {
  readonly driver: LoadBalancer['name']
  readonly reason: string
  readonly servers: number
  readonly faults: readonly BalancerFault[]
}

/** Keeps a load balancer as the store wants it. */
export class NetworkReconciler {
  readonly #components: NetworkComponents
  readonly #derivation: ServerDerivation
  readonly #follower: StoreFollower
  /** Whether the balancer was told everything. */
  #hasApplied = false
  #faults: readonly BalancerFault[] = []

  constructor(components: NetworkComponents, options: ReconcilerOptions) {
    this.#components = components
    const { store, ownTasks, links, clock, balancer } = components
    const { hasVirtualAddresses } = balancer
    const derivation = new ServerDerivation(
      {
        store,
        slices: new TimeSlices(clock),
        ownTasks: ownTasks && (() => ownTasks.tasks()),
        linkTo: links && ((id) => links.linkTo(id)),
        passingTo: links && ((id) => links.passingTo?.(id) ?? 'all'),
      },
      { ...options, hasVirtualAddresses },
    )
    this.#derivation = derivation
    const pass = (): Promise<boolean> => this.#apply()
    this.#follower = new StoreFollower({ store, clock, ownTasks, links, derivation, pass })
  }

  /** Up to where the balancer has what the store says. */
  get progress(): Programmed {
    return this.#follower.progress
  }

  /** Applies what the store says now and follows it from here on. */
  start(): void {
    this.#follower.start()
  }

  /** Stops following; the balancer stays as it is until its owner closes it. */
  stop(): Promise<void> {
    return this.#follower.stop()
  }

  /** What the balancer does and what it cannot do. */
  status(): NetworkStatus {
    const { name, reason } = this.#components.balancer
    return { driver: name, reason, servers: this.#derivation.servers.size, faults: this.#faults }
  }

  /** Whether no fault is left. */
  async #apply(): Promise<boolean> {
    const change = await this.#derivation.refresh()
    const isNothing = change.set.length + change.removed.length === 0
    if (isNothing && this.#hasApplied && this.#faults.length === 0) return true
    this.#report(await this.#applyNow(change))
    return this.#faults.length === 0
  }

  /** A driver that fails as a whole is a fault of every server. */
  async #applyNow(change: ServerChange): Promise<readonly BalancerFault[]> {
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

  /** Logs what began and what ended; a fault that stays is silent. */
  #report(faults: readonly BalancerFault[]): void {
    const { log } = this.#components
    const before = new Set(this.#faults.map((fault) => fault.message))
    const now = new Set(faults.map((fault) => fault.message))
    for (const fault of faults) {
      if (!before.has(fault.message)) log.warn({ ...fault }, 'published port does not work')
    }
    for (const fault of this.#faults) {
      if (!now.has(fault.message)) log.info({ server: fault.id }, 'published port works again')
    }
    this.#faults = faults
  }
}
