/**
 * Starts and stops the loops that only run on the leader: the control plane, Raft membership
 * changes and format upgrades. A new leader first applies everything that earlier leaders committed
 * (`barrier`), so that its decisions are based on the complete state.
 */
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import type { AutoscalingStatus, TaskUsage } from '../control/autoscaling/ports.ts'
import { ControlPlane } from '../control/control-plane.ts'
import { CopyLoop } from '../control/image-copies/copy-loop.ts'
import { LazyAutoscaler } from '../control/lazy-autoscaler.ts'
import { LazySchedules } from '../control/lazy-schedules.ts'
import { LazyVolumeLoop } from '../control/lazy-volume-loop.ts'
import type { LeaseGranter } from '../control/leases/lease-granter.ts'
import type { Reachability } from '../control/node-planner.ts'
import type { FailureCounts } from '../control/observations.ts'
import type { TransferComponents } from '../control/volumes/transfers/ports.ts'
import type { Mesh } from '../mesh/ports.ts'
import type { Origin } from '../store/audit/audit-event.ts'
import { formatOf } from '../store/format.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import type { ClusterKeys } from './keys/cluster-keys.ts'
import type { SealedSpecs } from './keys/sealed-specs.ts'
import { FormatSwitch } from './upgrade/format-switch.ts'
import { LatestTask } from '../base/latest-task.ts'
import type { MemberFormats } from './upgrade/member-formats.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { Resealing } from './keys/resealing.ts'
import { RoleReconciler } from './roles/role-reconciler.ts'

interface Components {
  readonly raft: SwarmRaft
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
  readonly term: number
  readonly control: ControlPlane
  readonly roles: RoleReconciler
  readonly format: FormatSwitch
  readonly resealing: Resealing
  readonly copies: CopyLoop
  readonly autoscaler: LazyAutoscaler
  readonly schedules: LazySchedules
  readonly volumes: LazyVolumeLoop
}

/** Watches this node's Raft role and runs the leader loops while it is the leader. */
export class Leadership {
  readonly #components: Components
  readonly #nodeId: string
  readonly #roleChangeTask: LatestTask<boolean>
  #loops: LeaderLoops | undefined
  #unsubscribe: (() => void) | undefined

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#roleChangeTask = new LatestTask(
      (isLeader: boolean) => this.#onRoleChange(isLeader),
      (error) => components.log.error({ err: error }, 'could not start or stop the leader loops'),
    )
  }

  start(): void {
    const { raft } = this.#components
    this.#unsubscribe = raft.onLeadership(() =>
      this.#roleChangeTask.request(raft.role === 'leader'),
    )
    this.#roleChangeTask.request(raft.role === 'leader')
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    this.#roleChangeTask.request(false)
    await this.#roleChangeTask.settled()
  }

  /** See {@link FormatSwitch.raise}. @throws NOT_LEADER */
  async raiseFormat(format: number, origin?: Origin): Promise<void> {
    if (this.#loops === undefined)
      throw new SwarmError('NOT_LEADER', 'this node is not ready to act as the leader yet')
    await this.#loops.format.raise(format, origin)
  }

  /** Returns the recent task failures, or undefined if this node is not acting as the leader. */
  failureCounts(): FailureCounts | undefined {
    return this.#loops?.control.failureCounts()
  }

  /** Returns undefined unless this node is acting as the leader and has assessed the service. */
  autoscalingStatus(serviceId: string): AutoscalingStatus | undefined {
    return this.#loops?.autoscaler.status(serviceId)
  }

  /** Returns the granter of the current term, or undefined if this node is not its leader. */
  leaseGranter(): LeaseGranter | undefined {
    const { raft } = this.#components
    const isCurrent = raft.role === 'leader' && raft.term === this.#loops?.term
    return isCurrent ? this.#loops?.control.leases : undefined
  }

  async #onRoleChange(isLeader: boolean): Promise<void> {
    const { raft } = this.#components
    if (this.#loops !== undefined && (!isLeader || this.#loops.term !== raft.term)) {
      await this.#stopLoops()
    }
    if (isLeader && this.#loops === undefined) await this.#startLoops()
  }

  async #startLoops(): Promise<void> {
    const { raft, log } = this.#components
    const term = raft.term
    try {
      await raft.barrier()
    } catch (error) {
      log.warn({ term, err: error }, 'lost leadership before the leader loops started')
      return
    }
    if (raft.role !== 'leader' || raft.term !== term) return
    const control = new ControlPlane(this.#components, { nodeId: this.#nodeId })
    const { formats, store, decrypted } = this.#components
    // Raft still counts a member as active for a while after its link has closed, so ask
    // `MemberFormats` whether the member can commit entries.
    const isBehind = (id: string): boolean => !formats.canCommit(id, formatOf(store))
    const roles = new RoleReconciler({ ...this.#components, isBehind }, this.#nodeId)
    const exclusive = <T>(operation: () => Promise<T>): Promise<T> => roles.exclusive(operation)
    const format = new FormatSwitch({ ...this.#components, exclusive })
    const resealing = new Resealing(this.#components)
    const copies = new CopyLoop(this.#components)
    const autoscaler = new LazyAutoscaler({ ...this.#components, store: decrypted }, this.#nodeId)
    const schedules = new LazySchedules(this.#components)
    const emptyPlan = () => control.planner?.emptyPlan()
    const volumes = new LazyVolumeLoop({ ...this.#components, emptyPlan })
    this.#loops = {
      term,
      volumes,
      control,
      roles,
      format,
      resealing,
      copies,
      autoscaler,
      schedules,
    }
    control.start()
    roles.start()
    format.start()
    resealing.start()
    copies.start()
    autoscaler.start()
    schedules.start()
    volumes.start()
    log.info({ term }, 'this node is the leader')
  }

  async #stopLoops(): Promise<void> {
    const loops = this.#loops
    this.#loops = undefined
    if (loops === undefined) return
    const { term, ...running } = loops
    await Promise.all(Object.values(running).map((loop) => loop.stop()))
    this.#components.log.info({ term }, 'this node is no longer the leader')
  }
}
