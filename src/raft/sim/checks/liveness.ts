/**
 * The second phase of a run. All faults end, except that some nodes (the victims) stay down or
 * isolated. The other nodes form a majority of every configuration that can still matter, so they
 * must elect a leader, serve writes and reads, and bring all their members up to date.
 */
import { errorText } from '../../base/errors.ts'
import type { ConfState, Index, Term } from '../../core/log/entry.ts'
import type { Clients } from '../scenarios/clients.ts'
import type { Cluster } from '../cluster.ts'
import type { Dice } from '../dice.ts'
import { quorumHas } from './global-log.ts'
import { hasChangesAfter, type Housekeeping } from '../scenarios/housekeeping.ts'
import { encodeCommand } from '../environment/register-machine.ts'
import type { SimNode } from '../environment/sim-node.ts'
import { expectRaftError } from './expected-errors.ts'

/** Time between two probes, in election timeouts. */
const PROBE_TIMEOUTS = 0.5
/** Probability that a node which is not needed for quorum becomes a victim. */
const VICTIM_CHANCE = 0.5
/** Probability that a victim is down rather than just isolated. */
const DOWN_CHANCE = 0.4
/** Probability that the victims can still reach one of the other nodes. */
const BRIDGE_CHANCE = 0.5
/** Operator actions that must succeed in a healthy cluster. */
const DRILLS = ['nothing', 'transfer', 'remove', 'demote'] as const
/** The register used by probes. No client uses it. */
const PROBE_KEY = 0

interface LivenessComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly housekeeping: Housekeeping
  readonly dice: Dice
  readonly timeoutMs: number
  readonly newId: () => number
}

/** Checks that the group makes progress. */
export class Liveness {
  readonly #components: LivenessComponents
  readonly #victims = new Set<SimNode>()
  /** A healthy node that the victims can also reach (`partial-partition`). */
  #bridge: string | undefined
  /** The highest term of any victim when it was isolated. */
  #victimTerm: Term = 0
  /** The leader at the time the victims rejoined. */
  #leaderAtRejoin: { readonly leader: SimNode; readonly term: Term } | undefined
  #drilling = false
  #drillError = ''
  #written: Index = 0
  #readable = false
  #probing = false

  constructor(components: LivenessComponents) {
    this.#components = components
  }

  /** Ends all faults. `confs` holds every configuration that has been in effect, by index. */
  begin(confs: ReadonlyMap<Index, ConfState>): void {
    const { cluster } = this.#components
    this.#chooseVictims(confs)
    cluster.network.profile = {
      minDelayMs: 0.1,
      meanDelayMs: 0.2,
      loss: 0,
      duplication: 0,
      reorders: false,
      capacity: 10_000,
      closeNotice: 0,
    }
    cluster.network.unclog()
    const isolated = new Set([...this.#victims].map(({ id }) => id))
    cluster.network.block((from, to) => {
      return isolated.has(from) !== isolated.has(to) && from !== this.#bridge && to !== this.#bridge
    })
    for (const node of cluster.present) this.#heal(node)
    this.#probe()
  }

  /** Whether the group has served a write and a read, and all reachable members have caught up. */
  get isProven(): boolean {
    const { cluster, clients } = this.#components
    if (this.#drilling || this.#written === 0 || !this.#readable || clients.waiting.length > 0)
      return false
    const configuration = cluster.leader?.raft?.configuration
    if (configuration === undefined || configuration.joint) return false
    return configuration.servers.every(({ id }) => {
      const node = cluster.byId(id)
      if (node === undefined || node.isGone || this.#victims.has(node)) return true
      return (node.raft?.appliedIndex ?? 0) >= this.#written
    })
  }

  /** Reconnects the victims. From then on they are treated like any other node. */
  rejoin(): void {
    const { cluster } = this.#components
    const { leader } = cluster
    const term = leader?.raft?.term
    // A leadership transfer started in this term may arrive late and legitimately take effect.
    const mayHandOver = leader?.driver?.core.leaseRounds === undefined || leader.leaving
    if (leader !== undefined && term !== undefined && !mayHandOver && !leader.isStopped) {
      this.#leaderAtRejoin = { leader, term }
    }
    this.#victims.clear()
    cluster.network.block(() => false)
    for (const node of cluster.present) if (!node.isUp) node.start()
  }

  /**
   * Whether the leader has stayed the same since the victims rejoined. With pre-vote, they cannot
   * have raised their terms while they were isolated (`returning-member`).
   */
  get isStable(): boolean {
    if (this.#leaderAtRejoin === undefined || this.#victimTerm > this.#leaderAtRejoin.term)
      return true
    const { leader, term } = this.#leaderAtRejoin
    return leader.leads && leader.raft?.term === term
  }

  /**
   * Performs one operator action, which must succeed: a leadership transfer, or removing or
   * demoting the leader. The group must then demonstrate progress again.
   */
  drill(): void {
    const { cluster, dice } = this.#components
    const leader = cluster.leader?.raft
    const others = leader?.configuration.servers.filter(({ id, suffrage }) => {
      return id !== leader.id && suffrage === 'voter' && !isGone(cluster, id)
    })
    const kind = dice.pick(DRILLS)
    if (leader === undefined || others === undefined || others.length === 0) return
    // Do not remove or demote the leader while another voter is permanently lost.
    const isComplete = leader.configuration.servers.every(({ id }) => !isGone(cluster, id))
    if (kind === 'nothing' || (kind !== 'transfer' && !isComplete)) return
    this.#drilling = true
    const act = async (): Promise<void> => {
      if (kind === 'transfer') await leader.transferLeadership(dice.pick(others).id)
      else if (kind === 'remove') await leader.removeServer(leader.id)
      else await leader.demoteVoter(leader.id)
      this.#drilling = false
      this.#written = 0
      this.#readable = false
    }
    act().catch((error: unknown) => {
      this.#drillError = `${kind}: ${errorText(expectRaftError(error))}`
    })
  }

  /** Requires the group to demonstrate progress again. */
  reset(): void {
    this.#drilling = false
    this.#written = 0
    this.#readable = false
  }

  /** Describes the state of the cluster for a failure report. */
  describe(): string {
    const { cluster, clients } = this.#components
    const nodes = cluster.present.map((node) => {
      const { raft, id, disk } = node
      const state = raft === undefined ? 'down' : `${raft.role} ${raft.term}`
      const indexes = `${raft?.appliedIndex ?? 0}/${raft?.commitIndex ?? 0}/${disk.lastIndex}`
      const members = raft?.configuration.servers.map((server) => server.id).join('+') ?? ''
      return `${id}${this.#victims.has(node) ? ' (cut)' : ''}: ${state} ${indexes} [${members}]`
    })
    const waiting = `${this.#drillError} ${clients.waiting.length} calls waiting`
    return `written ${this.#written}, read ${this.#readable}, ${waiting}; ${nodes.join('; ')}`
  }

  #heal(node: SimNode): void {
    node.disk.heal()
    node.setClock(1, 0)
    if (!this.#victims.has(node)) {
      if (!node.isUp) node.start()
      return
    }
    const term = Math.max(node.disk.hardState.term, node.raft?.term ?? 0)
    this.#victimTerm = Math.max(this.#victimTerm, term)
    if (this.#components.dice.chance(DOWN_CHANCE)) node.crash()
  }

  /** Periodically writes and reads through the leader. */
  #probe(): void {
    const { cluster, timeoutMs } = this.#components
    cluster.later(PROBE_TIMEOUTS * timeoutMs, () => this.#probe())
    const { leader } = cluster
    if (leader?.raft === undefined || this.#probing) return
    this.#probing = true
    this.#check(leader).catch(expectRaftError)
    cluster.later(4 * timeoutMs, () => {
      this.#probing = false
    })
  }

  async #check({ raft }: SimNode): Promise<void> {
    if (raft === undefined) return
    try {
      const command = {
        id: this.#components.newId(),
        key: PROBE_KEY,
        expected: undefined,
        padding: 0,
      }
      const { index } = await raft.apply(encodeCommand(command))
      this.#written = index
      await raft.waitApplied(await raft.readIndex())
      this.#readable = true
    } finally {
      this.#probing = false
    }
  }

  #chooseVictims(confs: ReadonlyMap<Index, ConfState>): void {
    const { cluster, dice, housekeeping } = this.#components
    const newest = Math.max(...confs.keys())
    // A pending membership change might need whichever node we would choose here.
    if (!housekeeping.isQuiet() || hasChangesAfter(cluster, newest)) return
    const needed = this.#relevantConfs(confs)
    for (const node of cluster.present) {
      if (!dice.chance(VICTIM_CHANCE)) continue
      this.#victims.add(node)
      const remains = (peer: number): boolean => {
        const member = cluster.byNumber(peer)
        return member !== undefined && !member.isGone && !this.#victims.has(member)
      }
      if (!needed.every((conf) => quorumHas(conf, remains))) this.#victims.delete(node)
    }
    this.#chooseBridge(needed)
  }

  /**
   * The victims and the bridge must not form a quorum, or they could legitimately elect a leader.
   */
  #chooseBridge(needed: readonly ConfState[]): void {
    const { cluster, dice } = this.#components
    const core = cluster.present.filter((node) => !this.#victims.has(node))
    if (core.length === 0 || !dice.chance(BRIDGE_CHANCE)) return
    const bridge = dice.pick(core)
    const reaches = (peer: number): boolean => {
      const node = cluster.byNumber(peer)
      return node !== undefined && (node === bridge || this.#victims.has(node))
    }
    if (!needed.some((conf) => quorumHas(conf, reaches))) this.#bridge = bridge.id
  }

  /** Returns the configurations that some member may still be using. */
  #relevantConfs(confs: ReadonlyMap<Index, ConfState>): readonly ConfState[] {
    const commits = this.#components.cluster.present.map(({ disk }) => disk.hardState.commit)
    const oldest = Math.min(...commits)
    const indexes = [...confs.keys()].toSorted((a, b) => a - b)
    const first = indexes.findLast((index) => index <= oldest) ?? 0
    return indexes.filter((index) => index >= first).flatMap((index) => confs.get(index) ?? [])
  }
}

function isGone(cluster: Cluster, id: string): boolean {
  return cluster.byId(id)?.isGone !== false
}
