/** Keeps the table of backups up to date while this node is the leader. */
import { flooredTimeMs, type Clock } from '../../base/clock.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { features } from '../../store/features.ts'
import { backupSchedule } from '../../store/specs/backup-labels.ts'
import { SWARM_STATE } from '../../store/tables/backups.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { assignBackups, type AssignmentContext } from './assignments.ts'
import type { LoopBody, LoopContext } from '../../store/loops/loop.ts'

/** A change in these tables can affect any backup. */
const SHARED_INPUTS: ReadonlySet<Change['table']> = new Set(['secrets', 'cluster', 'managerKeys'])

interface Components extends LoopContext {
  readonly member: SwarmMember
  readonly clock: Clock
}

export class AssignmentLoop implements LoopBody {
  readonly #components: Components
  /** The IDs of the services whose backups may be out of date. */
  readonly #dirty = new Set<string>()

  constructor(components: Components) {
    this.#components = components
  }

  onChange(change: Change): void {
    if (SHARED_INPUTS.has(change.table)) this.markAll()
    else for (const id of affectedServices(this.#components.member.store, change)) this.#mark(id)
  }

  markAll(): void {
    const { store } = this.#components.member
    this.#mark(SWARM_STATE)
    for (const { id } of store.list('services')) this.#mark(id)
    for (const { serviceId } of store.list('backups')) this.#mark(serviceId)
  }

  #mark(id: string): void {
    const { store } = this.#components.member
    const isRelevant =
      id === SWARM_STATE ||
      backupSchedule(store.get('services', id)?.spec.Labels) !== undefined ||
      store.find('backups', 'serviceId', id).length > 0
    if (!isRelevant || !features(store).scheduledBackups) return
    this.#dirty.add(id)
    this.#components.requestPass(0)
  }

  async pass(): Promise<void> {
    const { member, signal } = this.#components
    for (const id of this.#dirty) {
      for (let actions; (actions = assignBackups(this.#context(), id)).length > 0;)
        await member.proposer.propose(actions.slice(0, TRANSACTION_ACTIONS_MAX), { signal })
      this.#dirty.delete(id)
    }
  }

  #context(): AssignmentContext {
    const { member, clock } = this.#components
    return {
      store: member.context.store,
      leaderId: member.nodeId,
      nowMs: flooredTimeMs(clock),
      grant: ({ keyId }, nodeId) => member.sealedSpecs.grant(keyId, nodeId),
    }
  }
}

function affectedServices(store: StoreView, change: Change): string[] {
  const { table, id, before, after } = change
  if (table === 'services') return [id]
  if (table === 'slotVolumes') return [(after ?? before)?.serviceId ?? '']
  if (table === 'nodes') return servicesBackedUpBy(store, id)
  return servicesOfTask(change)
}

function servicesBackedUpBy(store: StoreView, nodeId: string): string[] {
  return store.find('backups', 'nodeId', nodeId).map(({ serviceId }) => serviceId)
}

/** Tasks define pairs. They also show where the volumes of a global service are. */
function servicesOfTask({ table, before, after }: Change): string[] {
  if (table !== 'tasks') return []
  if (after?.slot === 0 || after?.standby !== undefined) return [after.serviceId]
  return before?.standby === undefined ? [] : [before.serviceId]
}
