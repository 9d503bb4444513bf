/**
 * The second phase of a run. All faults end, except that some nodes (the victims) stay down or
 * isolated. The other nodes form a majority of every configuration that can still matter, so they
 * must elect a leader, serve writes and reads, and bring all their members up to date.
 */
import { errorText } from '../../../base/errors.ts'
import type { ConfState, Index, Term } from '../../../core/log/entry.ts'
import type { Clients } from '../scenarios/clients.ts'
import type { Cluster } from '../cluster.ts'
import type { Rng } from '../rng.ts'
import { quorumSatisfies } from './global-log.ts'
import { hasChangesAfter, type MembershipAdmin } from '../scenarios/membership-admin.ts'
import { encodeCommand } from '../environment/register-machine.ts'
import type { SimNode } from '../environment/sim-node.ts'
import { expectRaftError } from './expected-errors.ts'

/** Time between two probes, in election timeouts. */
const PROBE_TIMEOUTS = 0.5
/** Probability that a node which is not needed for quorum becomes a victim. */
const VICTIM_PROBABILITY = 0.5
/** Probability that a victim is down rather than just isolated. */
const DOWN_PROBABILITY = 0.4
/** Probability that the victims can still reach one healthy node (the bridge). */
const BRIDGE_PROBABILITY = 0.5
/** Operator actions that must succeed in a healthy cluster. */
const DRILLS = ['nothing', 'transfer', 'remove', 'demote'] as const
/** The register used by probes. No client uses it. */
const PROBE_KEY = 0

interface LivenessComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly admin: MembershipAdmin
  readonly rng: Rng
  readonly timeoutMs: number
  readonly newId: () => number
}

/** Checks that the group makes progress. */
export class Liveness {
  readonly #components: LivenessComponents
  readonly #victims = new Set<SimNode>()
  /** A healthy node that the victims can also reach (see `partial-partition`). */
  #bridge: string | undefined
  /** The highest term of any victim when it was isolated. */
  #victimTerm: Term = 0
  /** The leader at the time the victims rejoined. */
  #leaderAtRejoin: { readonly leader: SimNode; readonly term: Term } | undefined
  #isDrilling = false
  #drillError = ''
  #writtenIndex: Index = 0
  #hasRead = false
  #isProbing = false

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
      disconnectNotificationProbability: 0,
    }
    cluster.network.unclog()
    const isolated = new Set([...this.#victims].map(({ id }) => id))
    cluster.network.block((from, to) => {
      return isolated.has(from) !== isolated.has(to) && from !== this.#bridge && to !== this.#bridge
    })
    for (const node of cluster.activeNodes) this.#heal(node)
    this.#probe()
  }

  /** Whether the group has served a write and a read, and all reachable members have caught up. */
  get hasProgressed(): boolean {
    const { cluster, clients } = this.#components
    if (
      this.#isDrilling ||
      this.#writtenIndex === 0 ||
      !this.#hasRead ||
      clients.waiting.length > 0
    )
      return false
    const configuration = cluster.leader?.raft?.configuration
    if (configuration === undefined || configuration.joint) return false
    return configuration.servers.every(({ id }) => {
      const node = cluster.byId(id)
      if (node === undefined || node.isGone || this.#victims.has(node)) return true
      return (node.raft?.appliedIndex ?? 0) >= this.#writtenIndex
    })
  }

  /** Reconnects the victims. From then on they are treated like any other node. */
  rejoin(): void {
    const { cluster } = this.#components
    const { leader } = cluster
    const term = leader?.raft?.term
    // A leadership transfer started in this term may arrive late and legitimately take effect.
    const mayTransfer = leader?.driver?.core.leaseRounds === undefined || leader.leaving
    if (leader !== undefined && term !== undefined && !mayTransfer && !leader.isPaused) {
      this.#leaderAtRejoin = { leader, term }
    }
    this.#victims.clear()
    cluster.network.block(() => false)
    for (const node of cluster.activeNodes) if (!node.isUp) node.start()
  }

  /**
   * Whether the leader has stayed the same since the victims rejoined. With pre-vote, the victims
   * cannot have raised their terms while they were isolated (see `returning-member`).
   */
  get isStable(): boolean {
    if (this.#leaderAtRejoin === undefined || this.#victimTerm > this.#leaderAtRejoin.term)
      return true
    const { leader, term } = this.#leaderAtRejoin
    return leader.isLeader && leader.raft?.term === term
  }

  /**
   * Performs one operator action, which must succeed: a leadership transfer, or removing or
   * demoting the leader. The group must then demonstrate progress again.
   */
  drill(): void {
    const { cluster, rng } = this.#components
    const leader = cluster.leader?.raft
    const others = leader?.configuration.servers.filter(({ id, suffrage }) => {
      return id !== leader.id && suffrage === 'voter' && !isGone(cluster, id)
    })
    const kind = rng.pick(DRILLS)
    if (leader === undefined || others === undefined || others.length === 0) return
    // Do not remove or demote the leader while another voter is permanently lost.
    const hasNoLostMembers = leader.configuration.servers.every(({ id }) => !isGone(cluster, id))
    if (kind === 'nothing' || (kind !== 'transfer' && !hasNoLostMembers)) return
    this.#isDrilling = true
    const act = async (): Promise<void> => {
      if (kind === 'transfer') await leader.transferLeadership(rng.pick(others).id)
      else if (kind === 'remove') await leader.removeServer(leader.id)
      else await leader.demoteVoter(leader.id)
      this.#isDrilling = false
      this.#writtenIndex = 0
      this.#hasRead = false
    }
    act().catch((error: unknown) => {
      this.#drillError = `${kind}: ${errorText(expectRaftError(error))}`
    })
  }

  /** Requires the group to demonstrate progress again. */
  reset(): void {
    this.#isDrilling = false
    this.#writtenIndex = 0
    this.#hasRead = false
  }

  /** Describes the state of the cluster for a failure report. */
  describe(): string {
    const { cluster, clients } = this.#components
    const nodes = cluster.activeNodes.map((node) => {
      const { raft, id, disk } = node
      const state = raft === undefined ? 'down' : `${raft.role} ${raft.term}`
      const indexes = `${raft?.appliedIndex ?? 0}/${raft?.commitIndex ?? 0}/${disk.lastIndex}`
      const members = raft?.configuration.servers.map((server) => server.id).join('+') ?? ''
      const label = this.#victims.has(node) ? `${id} (isolated)` : id
      return `${label}: ${state} ${indexes} [${members}]`
    })
    const waiting = `${this.#drillError} ${clients.waiting.length} calls waiting`
    return `written ${this.#writtenIndex}, read ${this.#hasRead}, ${waiting}; ${nodes.join('; ')}`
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
    if (this.#components.rng.chance(DOWN_PROBABILITY)) node.crash()
  }

  /** Periodically writes and reads through the leader. */
  #probe(): void {
    const { cluster, timeoutMs } = this.#components
    cluster.schedule(PROBE_TIMEOUTS * timeoutMs, () => this.#probe())
    const { leader } = cluster
    if (leader?.raft === undefined || this.#isProbing) return
    this.#isProbing = true
    this.#writeAndRead(leader).catch(expectRaftError)
    cluster.schedule(4 * timeoutMs, () => {
      this.#isProbing = false
    })
  }

  async #writeAndRead({ raft }: SimNode): Promise<void> {
    if (raft === undefined) return
    try {
      const command = {
        id: this.#components.newId(),
        key: PROBE_KEY,
        expected: undefined,
        padding: 0,
      }
      const { index } = await raft.apply(encodeCommand(command))
      this.#writtenIndex = index
      await raft.waitApplied(await raft.readIndex())
      this.#hasRead = true
    } finally {
      this.#isProbing = false
    }
  }

  #chooseVictims(confs: ReadonlyMap<Index, ConfState>): void {
    const { cluster, rng, admin } = this.#components
    const newest = Math.max(...confs.keys())
    // A pending membership change might need whichever node we would choose here.
    if (!admin.isQuiescent() || hasChangesAfter(cluster, newest)) return
    const requiredConfs = this.#relevantConfs(confs)
    for (const node of cluster.activeNodes) {
      if (!rng.chance(VICTIM_PROBABILITY)) continue
      this.#victims.add(node)
      const isAvailable = (peer: number): boolean => {
        const member = cluster.byNumber(peer)
        return member !== undefined && !member.isGone && !this.#victims.has(member)
      }
      if (!requiredConfs.every((conf) => quorumSatisfies(conf, isAvailable)))
        this.#victims.delete(node)
    }
    this.#chooseBridge(requiredConfs)
  }

  /**
   * May choose a healthy node that the victims can reach. The victims and this bridge must not form
   * a quorum, or they could legitimately elect a leader.
   */
  #chooseBridge(requiredConfs: readonly ConfState[]): void {
    const { cluster, rng } = this.#components
    const healthyNodes = cluster.activeNodes.filter((node) => !this.#victims.has(node))
    if (healthyNodes.length === 0 || !rng.chance(BRIDGE_PROBABILITY)) return
    const bridge = rng.pick(healthyNodes)
    const isReachable = (peer: number): boolean => {
      const node = cluster.byNumber(peer)
      return node !== undefined && (node === bridge || this.#victims.has(node))
    }
    if (!requiredConfs.some((conf) => quorumSatisfies(conf, isReachable))) this.#bridge = bridge.id
  }

  /** Returns the configurations that some member may still be using. */
  #relevantConfs(confs: ReadonlyMap<Index, ConfState>): readonly ConfState[] {
    const commits = this.#components.cluster.activeNodes.map(({ disk }) => disk.hardState.commit)
    const oldest = Math.min(...commits)
    const indexes = [...confs.keys()].toSorted((a, b) => a - b)
    const first = indexes.findLast((index) => index <= oldest) ?? 0
    return indexes.filter((index) => index >= first).flatMap((index) => confs.get(index) ?? [])
  }
}

function isGone(cluster: Cluster, id: string): boolean {
  return cluster.byId(id)?.isGone !== false
}
