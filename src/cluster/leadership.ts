/**
 * Starts and stops the loops that only run on the leader: the control plane, Raft membership
 * changes and format upgrades. A new leader first applies everything that earlier leaders committed
 * (`barrier`), so that its decisions are based on the complete state.
 */
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import type { AutoscalingStatus, TaskUsage } from '../features/autoscaling/interfaces.ts'
import { ControlPlane } from '../control/control-plane.ts'
import { imageCopyLoop } from '../control/image-copies/copy-loop.ts'
import { LazyAutoscaler } from '../control/lazy-autoscaler.ts'
import { LazySchedules } from '../control/lazy-schedules.ts'
import { LazyVolumeLoop } from '../control/volumes/transfer-loop.ts'
import type { LeaseGranter } from '../control/leases/lease-granter.ts'
import type { Reachability } from '../control/node-planner.ts'
import type { FailureCounts } from '../control/observations.ts'
import type { TransferComponents } from '../control/volumes/transfers/ports.ts'
import type { Mesh } from '../mesh/ports.ts'
import type { Origin } from '../store/audit/audit-event.ts'
import { formatOf } from '../store/format.ts'
import type { Loops, LoopHandle } from '../store/loops/loop.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import type { ClusterKeys } from './keys/cluster-keys.ts'
import type { SealedSpecs } from './keys/sealed-specs.ts'
import { FormatSwitch } from './upgrade/format-switch.ts'
import type { MemberFormats } from './upgrade/member-formats.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { Resealing } from './keys/resealing.ts'
import { RoleReconciler } from './roles/role-reconciler.ts'

interface Components {
  readonly raft: SwarmRaft
  readonly loops: Loops
  readonly store: StoreView
  /** The store with its specs decrypted. */
  readonly decrypted: StoreView
  readonly usage: TaskUsage
  readonly transfers: TransferComponents['transfers']
  readonly proposer: Proposer
  readonly keys: ClusterKeys
  readonly sealedSpecs: SealedSpecs
  readonly reachability: Reachability
  readonly formats: MemberFormats
  readonly mesh: Pick<Mesh, 'onPeer'>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

interface LeaderLoops {
  stop(): Promise<void>
  readonly control: ControlPlane
  readonly roles: RoleReconciler
  readonly format: FormatSwitch
  readonly resealing: Resealing
  readonly autoscaler: LazyAutoscaler
  readonly schedules: LazySchedules
  readonly volumes: LazyVolumeLoop
}

/** Watches this node's Raft role and runs the leader loops while it is the leader. */
export class Leadership {
  readonly #components: Components
  readonly #nodeId: string
  readonly #handle: LoopHandle<LeaderLoops>

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    const { loops } = components
    this.#handle = loops.add({
      name: 'orchestration',
      runsOn: 'leader',
      isCore: true,
      load: () => this.#startLoops(),
    })
    loops.add(imageCopyLoop(components))
  }

  /** See {@link FormatSwitch.raise}. @throws NOT_LEADER */
  async raiseFormat(format: number, origin?: Origin): Promise<void> {
    if (this.#handle.body === undefined)
      throw new SwarmError('NOT_LEADER', 'this node is not ready to act as the leader yet')
    await this.#handle.body.format.raise(format, origin)
  }

  /** Returns the recent task failures, or undefined if this node is not acting as the leader. */
  failureCounts(): FailureCounts | undefined {
    return this.#handle.body?.control.failureCounts()
  }

  /** Returns undefined unless this node is acting as the leader and has assessed the service. */
  autoscalingStatus(serviceId: string): AutoscalingStatus | undefined {
    return this.#handle.body?.autoscaler.status(serviceId)
  }

  /** Returns the granter of the current term, or undefined if this node is not its leader. */
  leaseGranter(): LeaseGranter | undefined {
    return this.#handle.body?.control.leases
  }

  #startLoops(): LeaderLoops {
    const control = new ControlPlane(this.#components, { nodeId: this.#nodeId })
    const { formats, store, decrypted } = this.#components
    // Raft still counts a member as active for a while after its link has closed, so ask
    // `MemberFormats` whether the member can commit entries.
    const isBehind = (id: string): boolean => !formats.canCommit(id, formatOf(store))
    const roles = new RoleReconciler({ ...this.#components, isBehind }, this.#nodeId)
    const exclusive = <T>(operation: () => Promise<T>): Promise<T> => roles.exclusive(operation)
    const format = new FormatSwitch({ ...this.#components, exclusive })
    const resealing = new Resealing(this.#components)
    const autoscaler = new LazyAutoscaler({ ...this.#components, store: decrypted }, this.#nodeId)
    const schedules = new LazySchedules(this.#components)
    const emptyPlan = () => control.planner?.emptyPlan()
    const volumes = new LazyVolumeLoop({ ...this.#components, emptyPlan })
    const loops = { control, roles, format, resealing, autoscaler, schedules, volumes }
    for (const loop of Object.values(loops)) loop.start()
    const stop = async (): Promise<void> => {
      await Promise.all(Object.values(loops).map((loop) => loop.stop()))
    }
    return { ...loops, stop }
  }
}
