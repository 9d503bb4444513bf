/** Keeps the table of backups up to date while this node is the leader. */
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { features } from '../../store/features.ts'
import { backupSchedule } from '../../store/specs/backup-labels.ts'
import { SWARM_STATE } from '../../store/tables/backups.ts'
import { isOutOfSequence } from '../../store/transactions/contended-proposal.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { assignBackups, type AssignmentContext } from './assignments.ts'

const BACKOFF = { backoffMinMs: 200, backoffMaxMs: 30_000 }

/** A change in these tables can affect any backup. */
const SHARED_INPUTS: ReadonlySet<Change['table']> = new Set(['secrets', 'cluster', 'managerKeys'])

interface Components {
  readonly member: SwarmMember
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export class AssignmentLoop implements AsyncDisposable {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #subscriptions: readonly (() => void)[]
  /** The IDs of the services whose backups may be out of date. */
  readonly #dirty = new Set<string>()
  /** The term in which this node is known to have applied everything from earlier leaders. */
  #term: number | undefined

  constructor(components: Components) {
    const { raft, store } = components.member
    this.#components = components
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => raft.role === 'leader' && this.#dirty.size > 0,
      attempt: () => this.#attempt(),
    })
    this.#subscriptions = [
      raft.onLeadership(() => this.#markAll()),
      store.onCommit((commit) => {
        if (raft.role !== 'leader') return
        if (commit.type === 'restored') this.#markAll()
        else for (const change of commit.changes) this.#onChange(change)
      }),
    ]
    this.#markAll()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const unsubscribe of this.#subscriptions) unsubscribe()
    this.#loop.stop()
    this.#stop.abort()
    await this.#loop.settled()
  }

  #onChange(change: Change): void {
    if (SHARED_INPUTS.has(change.table)) this.#markAll()
    else for (const id of affectedServices(this.#components.member.store, change)) this.#mark(id)
  }

  #markAll(): void {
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
    this.#loop.scheduleWithin(0)
  }

  async #attempt(): Promise<void> {
    const { member, log } = this.#components
    const { signal } = this.#stop
    try {
      const { term } = member.raft
      if (term !== this.#term) await member.raft.barrier({ signal })
      this.#term = term
      for (const id of this.#dirty) {
        for (let actions; (actions = assignBackups(this.#context(), id)).length > 0;)
          await member.proposer.propose(actions.slice(0, TRANSACTION_ACTIONS_MAX), { signal })
        this.#dirty.delete(id)
      }
    } catch (error) {
      if (signal.aborted || isOutOfSequence(error) || member.raft.role !== 'leader') return
      log.warn({ err: error }, 'could not assign the scheduled backups yet')
    }
  }

  #context(): AssignmentContext {
    const { member, clock } = this.#components
    return {
      store: member.context.store,
      leaderId: member.nodeId,
      nowMs: clock.wallMs(),
      grant: ({ keyId }, nodeId) => member.sealedSpecs.grant(keyId, nodeId),
    }
  }
}

function affectedServices(store: StoreView, change: Change): string[] {
  const { table, id, before, after } = change
  if (table === 'services') return [id]
  if (table === 'slotVolumes') return [(after ?? before)?.serviceId ?? '']
  if (table === 'nodes') return servicesBackedUpBy(store, id)
  return globalServices(change)
}

function servicesBackedUpBy(store: StoreView, nodeId: string): string[] {
  return store.find('backups', 'nodeId', nodeId).map(({ serviceId }) => serviceId)
}

/** A global service has no slot records, so its tasks show where its volumes are. */
function globalServices({ table, after }: Change): string[] {
  return table === 'tasks' && after?.slot === 0 ? [after.serviceId] : []
}
