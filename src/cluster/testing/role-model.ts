/** A model of Raft's membership that applies the real role changes, one at a time. */
import type { Index, MemberProgress } from '../../raft/index.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { nextRoleStep } from '../roles/role-steps.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

export const CERTIFIED = { certificate: Uint8Array.of(1) }

export class RoleModel<T extends StoreView = StoreView> {
  readonly store: T
  readonly voters: Set<string>
  readonly dead = new Set<string>()
  readonly lagging = new Set<string>()
  readonly #write: (action: Action) => void
  #leader: string

  /** The first voter leads. */
  constructor(store: T, write: (action: Action) => void, voters: readonly string[]) {
    this.store = store
    this.voters = new Set(voters)
    this.#write = write
    this.#leader = voters[0] ?? ''
  }

  get configuration(): SwarmRaft['configuration'] {
    const servers = this.store.list('nodes').map(({ id }) => {
      return { id, address: id, suffrage: this.voters.has(id) ? 'voter' : 'learner' } as const
    })
    return { servers, index: this.store.index, joint: false }
  }

  /** The managers and the voters, such as `abcd/abc`. */
  get roles(): string {
    const managers = this.store.list('nodes').filter(({ spec }) => spec.Role === 'manager')
    const groups = [managers.map(({ id }) => id), [...this.voters]]
    return groups.map((ids) => ids.toSorted().join('')).join('/')
  }

  readonly progressOf = (id: string): MemberProgress | undefined => {
    if (this.dead.has(id)) return undefined
    const match = this.store.index as Index
    return { match, behind: this.lagging.has(id) ? 999 : 0, recentActive: true, mode: 'replicate' }
  }

  put({ meta, ...object }: Node): void {
    this.#write({ type: 'update', table: 'nodes', object, version: meta.version })
  }

  step(): void {
    const group = { ...this.configuration, self: this.#leader, progressOf: this.progressOf }
    const step = nextRoleStep(this.store.list('nodes'), group)
    if (step?.type === 'certify') this.put({ ...step.node, ...CERTIFIED })
    if (step?.type === 'addVoter') this.voters.add(step.node.id)
    if (step?.type === 'demoteVoter') this.voters.delete(step.id)
    if (step?.type === 'replaceVoters') {
      for (const { id } of step.to) this.voters.add(id)
      for (const { id } of step.from) this.voters.delete(id)
    }
    if (step?.type === 'transfer') this.#leader = this.#nextLeader()
    if (step?.type !== 'uncertify') return
    const { certificate: _removed, ...node } = step.node
    this.put(node)
  }

  #nextLeader(): string {
    return [...this.voters.difference(this.dead)].find((id) => id !== this.#leader) ?? this.#leader
  }
}
