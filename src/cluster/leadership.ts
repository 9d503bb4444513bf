/** The core loops that run on the leader, and what other parts of the node may ask of them. */
import { SwarmError } from '../base/errors.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import type { Plan } from '../control/plan/plan.ts'
import { ControlPlane } from '../control/planner/control-plane.ts'
import { imageCopyLoop } from '../control/image-copies/copy-loop.ts'
import type { LeaseGranter } from '../control/leases/lease-granter.ts'
import type { Reachability } from '../control/planner/node-planner.ts'
import type { FailureCounts } from '../control/plan/observations.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import type { Origin } from '../store/audit/audit-event.ts'
import { formatOf } from '../store/format.ts'
import type { Loops, LoopHandle } from '../store/loops/loop.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import type { ClusterKeys } from './keys/cluster-keys.ts'
import type { SealedSpecs } from './keys/sealed-specs.ts'
import { formatLoop, type FormatSwitch } from './upgrade/format-switch.ts'
import type { MemberFormats } from './upgrade/member-formats.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { resealingLoop } from './keys/resealing.ts'
import { roleLoop } from './roles/role-reconciler.ts'
import type { BaseComponents } from '../base/components.ts'
import { Lazy } from '../base/lazy.ts'
import { managerTarget } from '../store/specs/manager-target.ts'

interface Components extends BaseComponents {
  readonly raft: SwarmRaft
  readonly loops: Loops
  readonly store: StoreView
  readonly proposer: Proposer
  readonly keys: ClusterKeys
  readonly sealedSpecs: SealedSpecs
  readonly reachability: Reachability
  readonly formats: MemberFormats
  readonly mesh: Pick<Mesh, 'onPeer'>
}

export class Leadership {
  readonly #control: LoopHandle<ControlPlane>
  readonly #format: LoopHandle<FormatSwitch>

  constructor(components: Components, nodeId: string) {
    const { loops, formats, store } = components
    this.#control = loops.add({
      name: 'orchestration',
      runsOn: 'leader',
      isCore: true,
      load: () => {
        const control = new ControlPlane(components, { nodeId })
        control.start()
        return control
      },
    })
    // Raft still counts a member as active for a while after its link has closed, so ask
    // `MemberFormats` whether the member can commit entries.
    const isBehind = (id: string): boolean => !formats.canCommit(id, formatOf(store))
    const queue = new SerialQueue()
    const exclusive = <T>(work: () => Promise<T>): Promise<T> => queue.run(work)
    loops.add(roleLoop({ ...components, isBehind, exclusive }, nodeId))
    const repair = new Lazy(async () => {
      const { ManagerRepair } = await import('./roles/manager-repair.ts')
      return new ManagerRepair({ ...components, isBehind }, nodeId)
    })
    loops.add({
      name: 'manager replacement',
      runsOn: 'leader',
      wakesOn: ['cluster', 'nodes'],
      isNeeded: () =>
        managerTarget(store) !== undefined ||
        store.list('nodes').some(({ promotion }) => promotion !== undefined),
      load: async ({ signal }) => {
        const body = await repair.get()
        return { pass: () => exclusive(() => body.pass(signal)) }
      },
    })
    this.#format = loops.add(formatLoop({ ...components, exclusive }))
    loops.add(resealingLoop(components))
    loops.add(imageCopyLoop(components))
  }

  /** See {@link FormatSwitch.raise}. @throws NOT_LEADER */
  async raiseFormat(format: number, origin?: Origin): Promise<void> {
    const { body } = this.#format
    if (body === undefined)
      throw new SwarmError('NOT_LEADER', 'this node is not ready to act as the leader yet')
    await body.raise(format, origin)
  }

  /** Returns the recent task failures, or undefined if this node is not acting as the leader. */
  failureCounts(): FailureCounts | undefined {
    return this.#control.body?.failureCounts()
  }

  /** Returns a plan on the planner's indexes, or undefined if this node is not the leader. */
  emptyPlan(): Plan | undefined {
    return this.#control.body?.planner?.emptyPlan()
  }

  /** Returns the granter of the current term, or undefined if this node is not its leader. */
  leaseGranter(): LeaseGranter | undefined {
    return this.#control.body?.leases
  }
}
