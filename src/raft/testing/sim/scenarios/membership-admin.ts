/**
 * The operators of a simulated group. They change its membership and replace nodes that have lost
 * their disk, following the rules that a real operator must follow:
 *
 * - A disk is never destroyed if that would leave no majority of voters.
 * - A node that has lost its disk is never promoted.
 * - While a voter's disk is lost, no other voter is removed or demoted.
 * - A removed node's machine is discarded only once every member has durably recorded the removal.
 */
import { at } from '../../../base/assert.ts'
import type { MembershipChange } from '../../../runtime/membership/membership-changes.ts'
import type { Configuration, Server } from '../../../runtime/interfaces.ts'
import type { Raft } from '../../../runtime/raft.ts'
import type { Cluster } from '../cluster.ts'
import type { Rng } from '../rng.ts'
import type { CommandResult } from '../environment/register-machine.ts'
import type { SimNode } from '../environment/sim-node.ts'
import { expectRaftError } from '../checks/expected-errors.ts'
import type { Change } from './actions.ts'

/** A membership change whose caller is still waiting. */
interface PendingChange {
  /** The node that received the request, and the instance that was running at the time. */
  readonly node: SimNode
  readonly instance: string
  /** The server being staged, which other changes must leave alone. */
  readonly server?: string
}

/** Probability that a node that is no longer a member is decommissioned in a maintenance round. */
const RETIRE_PROBABILITY = 0.3

/** Manages membership the way operators would. */
export class MembershipAdmin {
  readonly #cluster: Cluster
  readonly #rng: Rng
  /** Changes whose outcome is not yet known. */
  readonly #pending = new Set<PendingChange>()
  /** How long a message can still arrive after its sender has crashed. */
  readonly #inFlightMs: number
  /** Until this time, a change from a crashed node may still be in flight. */
  #quiescentFromMs = 0
  /** Number of changes that took effect. */
  changes = 0

  constructor(cluster: Cluster, rng: Rng, inFlightMs: number) {
    this.#cluster = cluster
    this.#inFlightMs = inFlightMs
    this.#rng = rng
  }

  /**
   * Runs one maintenance round, which removes lost members and decommissions unneeded nodes. Called
   * periodically.
   */
  round(): void {
    const leader = this.#cluster.leader?.raft
    if (leader === undefined) return
    const { configuration } = leader
    const lost = this.#lostMembers(configuration)[0]
    if (lost !== undefined) this.#propose(leader, [{ type: 'removeServer', id: lost.id }])
    this.#retireNonMembers(configuration)
  }

  /** Proposes a membership change of the given kind, if one is possible. */
  change(kind: Change, selector: number): void {
    const leader = this.#cluster.leader?.raft
    if (leader === undefined) return
    const changes = this.#buildChanges(kind, selector, leader.configuration)
    if (changes.length > 0) this.#propose(leader, changes)
  }

  /** Picks a server to stage: a learner, or an existing or new non-member. */
  candidate(selector: number): SimNode | undefined {
    const configuration = this.#cluster.leader?.raft?.configuration
    if (configuration === undefined) return undefined
    const learners = this.#learners(configuration).flatMap(({ id }) => {
      return this.#cluster.byId(id) ?? []
    })
    if (learners.length > 0 && selector % 2 === 0) return at(learners, selector % learners.length)
    return this.#findSpare(selector, configuration.servers)
  }

  /** Tracks `change` as pending until `outcome` settles. `outcome` must not reject. */
  track(change: PendingChange, outcome: Promise<void>): void {
    this.#pending.add(change)
    void outcome.finally(() => this.#pending.delete(change))
  }

  /** Destroys the disk of `node`, provided that the group can survive it. */
  maybeDestroyDisk(node: SimNode): void {
    const configuration = this.#cluster.leader?.raft?.configuration
    if (configuration === undefined || configuration.joint || !this.isQuiescent()) return
    if (!this.#isSettled(configuration)) return
    const voters = configuration.servers.filter(({ suffrage }) => suffrage === 'voter')
    const remaining = voters.filter(({ id }) => id !== node.id && !this.#isGone(id))
    if (2 * remaining.length <= voters.length) return
    node.crash()
    node.lost = true
  }

  /** Whether every member has durably committed the configuration and no change is in flight. */
  #isSettled({ index, servers }: Configuration): boolean {
    const isCommittedEverywhere = servers.every(({ id }) => {
      const node = this.#cluster.byId(id)
      return node?.isGone === true || (node?.disk.hardState.commit ?? 0) >= index
    })
    return isCommittedEverywhere && !hasChangesAfter(this.#cluster, index)
  }

  /** Whether every change that could still take effect is already in some log. */
  isQuiescent(): boolean {
    const { nowMs } = this.#cluster.loop
    for (const change of this.#pending) {
      if (change.node.isUp && change.node.instanceName === change.instance) continue
      // The node crashed before it responded.
      this.#pending.delete(change)
      this.#quiescentFromMs = nowMs + this.#inFlightMs
    }
    return this.#pending.size === 0 && nowMs >= this.#quiescentFromMs
  }

  #retireNonMembers(configuration: Configuration): void {
    if (!this.isQuiescent() || configuration.joint || !this.#isSettled(configuration)) return
    const members = new Set(configuration.servers.map(({ id }) => id))
    for (const node of this.#cluster.activeNodes) {
      if (members.has(node.id) || !this.#rng.chance(RETIRE_PROBABILITY)) continue
      node.crash()
      node.retired = true
    }
  }

  #buildChanges(
    kind: Change,
    selector: number,
    { servers }: Configuration,
  ): readonly MembershipChange[] {
    const lost = this.#lostMembers({ servers })
    const voters = servers.filter(({ suffrage }) => suffrage === 'voter')
    const learners = this.#learners({ servers })
    const voter = voters[selector % voters.length]
    const learner = learners[selector % Math.max(1, learners.length)]
    const mayShrink = lost.length === 0 && voters.length > 1 && voter !== undefined
    switch (kind) {
      case 'learner':
      case 'voter':
        return this.#buildAddition(kind, selector, servers)
      case 'promote':
        return learner === undefined ? [] : [addVoter(learner)]
      case 'demote':
        return mayShrink ? [{ type: 'demoteVoter', id: voter.id }] : []
      case 'remove':
        return mayShrink ? [{ type: 'removeServer', id: voter.id }] : []
      case 'swap':
        if (!mayShrink || learner === undefined) return []
        return [
          { type: selector % 2 === 0 ? 'demoteVoter' : 'removeServer', id: voter.id },
          addVoter(learner),
        ]
      default:
        return kind satisfies never
    }
  }

  /** Builds the change that adds an existing or new non-member. */
  #buildAddition(
    kind: 'learner' | 'voter',
    selector: number,
    servers: readonly Server[],
  ): readonly MembershipChange[] {
    const spare = this.#findSpare(selector, servers)
    if (spare === undefined) return []
    const { id } = spare
    const type = kind === 'learner' ? 'addLearner' : 'addVoter'
    return [{ type, id, address: `at-${id}` }]
  }

  /** Picks or creates a node that is neither a member nor being staged. */
  #findSpare(selector: number, servers: readonly Server[]): SimNode | undefined {
    const usedIds = new Set([...servers.map(({ id }) => id), ...this.#stagedIds])
    const spares = this.#cluster.activeNodes.filter(({ id }) => !usedIds.has(id))
    if (spares.length > 0) return at(spares, selector % spares.length)
    if (this.#cluster.isFull) return undefined
    const node = this.#cluster.create()
    node.start()
    return node
  }

  #learners({ servers }: Pick<Configuration, 'servers'>): readonly Server[] {
    const staged = this.#stagedIds
    return servers.filter(({ id, suffrage }) => {
      return suffrage === 'learner' && !this.#isGone(id) && !staged.has(id)
    })
  }

  get #stagedIds(): ReadonlySet<string> {
    return new Set([...this.#pending].flatMap(({ server }) => server ?? []))
  }

  #propose(leader: Raft<CommandResult>, changes: readonly MembershipChange[]): void {
    const node = this.#cluster.byId(leader.id)
    if (node === undefined) return
    const change = { node, instance: node.instanceName }
    this.#pending.add(change)
    const propose = async (): Promise<void> => {
      try {
        await leader.changeMembership(changes)
        this.changes += 1
      } catch (error) {
        expectRaftError(error)
      } finally {
        this.#pending.delete(change)
      }
    }
    void propose()
  }

  #lostMembers({ servers }: Pick<Configuration, 'servers'>): readonly Server[] {
    return servers.filter(({ id }) => this.#isGone(id))
  }

  #isGone(id: string): boolean {
    return this.#cluster.byId(id)?.isGone === true
  }
}

function addVoter({ id, address }: Server): MembershipChange {
  return { type: 'addVoter', id, address }
}

/**
 * Whether any node's log holds a membership change after `index`, or has entries that are not yet
 * on disk.
 */
export function hasChangesAfter(cluster: Cluster, index: number): boolean {
  return cluster.activeNodes.some(({ disk, raft }) => {
    if ((raft?.lastIndex ?? 0) > disk.lastIndex) return true
    return disk.entries.some((entry) => entry.index > index && entry.type !== 'normal')
  })
}
