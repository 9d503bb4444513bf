/**
 * Keeps the data plane in sync with the store (`plane-derivation.ts`). All of the kernel's state is
 * compared with the desired state when `repair` is called, and once a minute if anything in the
 * host's network may have changed.
 */
import type { Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import type { StoreView } from '../../store/view.ts'
import type { AppliedProgress } from '../drain/progress.ts'
import type { OwnTasks } from '../own-tasks.ts'
import type { TunnelReachability } from '../paths/tunnel-prober.ts'
import { StoreFollower } from '../store-follower.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { DataPlaneDerivation, type ChangedAddresses } from './plane-derivation.ts'
import type { DataPlaneReport } from './plane.ts'
import type { DesiredDataPlane } from './desired-plane.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Interval between checks for changes in the kernel. */
export const DATA_PLANE_VERIFY_MS = 60_000

/** The part of the data plane that the reconciler uses. */
export interface ReconciledDataPlane {
  apply(desired: DesiredDataPlane, touched?: ChangedAddresses): Promise<DataPlaneReport>
  forget(): void
  /** Like `forget`, unless the kernel's state is known to be unchanged since the last call. */
  forgetIfChanged?(): Promise<void>
}

interface DataPlaneComponents extends ClockAndLog {
  readonly store: StoreView
  readonly plane: ReconciledDataPlane
  /** Defaults to this node's tasks in the store. */
  readonly ownTasks?: OwnTasks
  /** If omitted, every node is reached directly. */
  readonly relays?: PeerRelays
  /** Called after each attempt, which may have changed the problems. */
  readonly onPass?: () => void
}

/** Reports which nodes are reached through other nodes. */
export interface PeerRelays {
  /** Returns the node that relays packets to `nodeId`, or undefined for a direct path. */
  relayTo(nodeId: string): string | undefined
  /** Returns which packet sizes the tunnel to a node delivers. Defaults to all. */
  reachabilityOf?(nodeId: string): TunnelReachability
  /**
   * Whether to keep the mesh packet carrier running even when no peer needs it. Defaults to false.
   */
  readonly carries?: boolean
  /** Calls `listener` after each change. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void
}

/** Keeps a data plane in sync with the store. */
export class DataPlaneReconciler {
  readonly #components: DataPlaneComponents
  readonly #derivation: DataPlaneDerivation
  readonly #follower: StoreFollower
  #verifyTimer: Timer | undefined
  #problems: readonly string[] = []
  #desired: DesiredDataPlane | undefined
  /** A repair that the next pass begins with, and the number of changes that it needed. */
  #repair: { changes: number } | undefined

  constructor(components: DataPlaneComponents, { nodeId }: { readonly nodeId: string }) {
    this.#components = components
    const { store, clock, ownTasks, relays: links } = components
    const derivation = new DataPlaneDerivation({
      store,
      nodeId,
      slices: new TimeSlices(clock),
      ownTasks: ownTasks && (() => ownTasks.tasks()),
      relayTo: links && ((id) => links.relayTo(id)),
      reachabilityOf: links && ((id) => links.reachabilityOf?.(id) ?? 'all'),
      carries: () => links?.carries === true,
    })
    this.#derivation = derivation
    const pass = (): Promise<boolean> => this.#apply()
    this.#follower = new StoreFollower({ ...components, links, derivation, pass })
  }

  /**
   * Human-readable descriptions of the current problems, including why some nodes are not reached
   * through the tunnel.
   */
  get problems(): readonly string[] {
    return [...this.#problems, ...(this.#desired?.notes ?? [])]
  }

  /** The problems that have no workaround. Without WireGuard, packets use the mesh. */
  get faults(): readonly string[] {
    return this.#problems.filter((problem) => !problem.startsWith('WireGuard'))
  }

  /** The store index that the data plane has caught up with. */
  get progress(): AppliedProgress {
    return this.#follower.progress
  }

  /** The most recently applied state; undefined until this node has a subnet. */
  get desired(): DesiredDataPlane | undefined {
    return this.#desired
  }

  /** Applies the store's current state and starts following changes. */
  start(): void {
    this.#follower.start()
    this.#scheduleVerify()
  }

  /** Signals that one of the data plane's inputs outside the store has changed. */
  markDirty(): void {
    this.#follower.markDirty()
  }

  /**
   * Resolves once the current state of the store and the tasks is applied. Call it before starting
   * a task.
   */
  ensure(): Promise<void> {
    return this.#follower.ensure()
  }

  /** Undoes the changes of other programs, and returns whether there were any. */
  async repair(): Promise<boolean> {
    const repair = { changes: 0 }
    this.#repair = repair
    await this.#follower.ensure()
    return repair.changes > 0
  }

  /**
   * Stops following the store. The data plane stays in place, because tasks and other nodes use it.
   */
  stop(): Promise<void> {
    this.#verifyTimer?.cancel()
    return this.#follower.stop()
  }

  /** Runs one pass and returns whether it ended without problems. */
  async #apply(): Promise<boolean> {
    const { plane } = this.#components
    const repair = this.#repair
    this.#repair = undefined
    try {
      if (repair !== undefined && this.#desired !== undefined) {
        // Applying the previous state again keeps changes in the store out of the count.
        plane.forget()
        repair.changes = (await plane.apply(this.#desired)).changes
      }
      const derived = await this.#derivation.derive()
      this.#desired = derived?.desired
      if (derived !== undefined) {
        this.#reportProblems((await plane.apply(derived.desired, derived.touched)).problems)
      }
    } catch (error) {
      // A malformed record must not crash the agent, whose tasks are still running.
      plane.forget()
      this.#reportProblems([errorText(error)])
    }
    return this.#problems.length === 0
  }

  #reportProblems(problems: readonly string[]): void {
    const hasChanged = problems.join() !== this.#problems.join()
    this.#problems = problems
    if (!hasChanged) return
    if (problems.length > 0)
      this.#components.log.warn({ faults: problems }, 'the data plane has problems')
    else this.#components.log.info({}, 'the data plane has recovered')
  }

  #scheduleVerify(): void {
    this.#verifyTimer = this.#components.clock.after(DATA_PLANE_VERIFY_MS, () => {
      this.#scheduleVerify()
      void this.#verify()
    })
  }

  async #verify(): Promise<void> {
    const { plane } = this.#components
    // The cause of a problem, such as one of the host's settings, may disappear without an event.
    if (this.#problems.length > 0 || plane.forgetIfChanged === undefined) plane.forget()
    else await plane.forgetIfChanged()
    this.#follower.markDirty()
  }
}
