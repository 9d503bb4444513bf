/**
 * Keeps the plane as the store wants it (`plane-derivation.ts`). Every minute everything is
 * compared with the kernel: what somebody else deleted comes back.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { StoreView } from '../../store/view.ts'
import type { Programmed } from '../drain/progress.ts'
import type { OwnTasks } from '../own-tasks.ts'
import type { Passing } from '../paths/tunnel-trial.ts'
import { StoreFollower } from '../store-follower.ts'
import { TimeSlices } from '../time-slices.ts'
import { PlaneDerivation } from './plane-derivation.ts'
import type { TouchedMembers } from './plane-derivation.ts'
import type { PlaneReport } from './plane.ts'
import type { WantedPlane } from './desired-plane.ts'

/** Milliseconds between comparisons of everything with the kernel. */
export const PLANE_VERIFY_MS = 60_000

/** The part of `Plane` that is kept. */
export interface AppliedPlane {
  apply(wanted: WantedPlane, touched?: TouchedMembers): Promise<PlaneReport>
  forget(): void
}

/** What the reconciler needs. */
interface PlaneComponents {
  readonly store: StoreView
  readonly plane: AppliedPlane
  readonly clock: Clock
  readonly log: Logger
  /** Absent: this node's tasks are as the store says. */
  readonly ownTasks?: OwnTasks
  /** Absent: every node is next door. */
  readonly relays?: PeerRelays
}

/** Which nodes are reached through others. */
export interface PeerRelays {
  /** The node that packets to `nodeId` must pass; undefined: none. */
  relayTo(nodeId: string): string | undefined
  /** What the tunnel to a node lets through; absent: all. */
  passingTo?(nodeId: string): Passing
  /** Whether the mesh carries packets for this node, also while it need not; absent: no. */
  readonly carries?: boolean
  /** Calls `listener` after each change; returns the undo. */
  onChange(listener: () => void): () => void
}

/** Keeps a plane as the store wants it. */
export class PlaneReconciler {
  readonly #parts: PlaneComponents
  readonly #derivation: PlaneDerivation
  readonly #follower: StoreFollower
  #verifyTimer: Timer | undefined
  #faults: readonly string[] = []
  #wanted: WantedPlane | undefined

  constructor(components: PlaneComponents, { nodeId }: { readonly nodeId: string }) {
    this.#parts = components
    const { store, clock, ownTasks, relays: links } = components
    const derivation = new PlaneDerivation({
      store,
      nodeId,
      slices: new TimeSlices(clock),
      ownTasks: ownTasks && (() => ownTasks.tasks()),
      relayTo: links && ((id) => links.relayTo(id)),
      passingTo: links && ((id) => links.passingTo?.(id) ?? 'all'),
      carries: () => links?.carries === true,
    })
    this.#derivation = derivation
    const pass = (): Promise<boolean> => this.#apply()
    this.#follower = new StoreFollower({ store, clock, ownTasks, links, derivation, pass })
  }

  /** What is wrong now, for people; also nodes that are not peers. */
  get faults(): readonly string[] {
    return [...this.#faults, ...(this.#wanted?.notes ?? [])]
  }

  /** Up to where the plane is as the store says. */
  get progress(): Programmed {
    return this.#follower.progress
  }

  /** What was applied last; undefined while this node has no subnet. */
  get wanted(): WantedPlane | undefined {
    return this.#wanted
  }

  /** Applies what the store says now and follows it from here on. */
  start(): void {
    this.#follower.start()
    this.#verifyLater()
  }

  /** Something that the plane depends on has changed outside the store. */
  note(): void {
    this.#follower.note()
  }

  /** Resolves when all that the store and the tasks say now is applied: before a task starts. */
  ensure(): Promise<void> {
    return this.#follower.ensure()
  }

  /** Stops following. The plane stays: tasks and other nodes use it. */
  stop(): Promise<void> {
    this.#verifyTimer?.cancel()
    return this.#follower.stop()
  }

  /** Whether no fault is left. */
  async #apply(): Promise<boolean> {
    const { plane } = this.#parts
    try {
      const derived = await this.#derivation.derive()
      this.#wanted = derived?.wanted
      if (derived !== undefined) {
        this.#tell((await plane.apply(derived.wanted, derived.touched)).faults)
      }
    } catch (error) {
      // A mistake in a record must not end the agent, whose tasks run on.
      plane.forget()
      this.#tell([errorText(error)])
    }
    return this.#faults.length === 0
  }

  #tell(faults: readonly string[]): void {
    const isNews = faults.join() !== this.#faults.join()
    this.#faults = faults
    if (!isNews) return
    if (faults.length > 0) this.#parts.log.warn({ faults }, 'the data plane has faults')
    else this.#parts.log.info({}, 'the data plane works again')
  }

  #verifyLater(): void {
    this.#verifyTimer = this.#parts.clock.after(PLANE_VERIFY_MS, () => {
      this.#parts.plane.forget()
      this.#follower.note()
      this.#verifyLater()
    })
  }
}
