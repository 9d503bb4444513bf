/**
 * Executes the operations of a schedule (`operations.ts`) on behalf of operators and adversarial
 * clients. Such a client writes to the current leader and reads from any other node that still
 * believes it is the leader, which exposes a lease that lasts too long.
 */
import { isRaftError } from '../../base/errors.ts'
import type { Clients } from './clients.ts'
import type { Cluster } from '../cluster.ts'
import type { Housekeeping } from './housekeeping.ts'
import { electionMs, type Plan } from '../plan.ts'
import type { SimNode } from '../environment/sim-node.ts'
import { StagingWatch } from '../checks/staging-checks.ts'
import type { Verdict } from '../checks/verdict.ts'
import type { Operation } from './actions.ts'

/** Timeout for staging a server, in election timeouts. */
const STAGING_TIMEOUTS = 12
/** Number of times per election timeout that a client probes for stale reads. */
const POLLS_PER_TIMEOUT = 20
/** Time within which a graceful shutdown must finish, in election timeouts. */
const LEAVE_TIMEOUTS = 40
/** Downtime of the other nodes in the two restart preludes, in election timeouts. */
const RESTART_TIMEOUTS = 0.2
const SHORT_RESTART_TIMEOUTS = 0.02

interface OperatorComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly housekeeping: Housekeeping
  readonly verdict: Verdict
  readonly plan: Plan
}

type OperationOf<T extends Operation['type']> = Operation & { readonly type: T }

export class Operators {
  readonly #components: OperatorComponents
  readonly #timeoutMs: number
  #isOver = false

  constructor(components: OperatorComponents) {
    this.#components = components
    this.#timeoutMs = electionMs(components.plan)
  }

  /** Ends the fault phase. No more leaders are isolated. */
  end(): void {
    this.#isOver = true
  }

  perform(operation: Operation): void {
    const { cluster, clients, plan } = this.#components
    switch (operation.type) {
      case 'leaseRead':
        this.#leaseRead(operation.who, operation.key)
        break
      case 'cutLeader':
        this.#cutLeader(operation)
        break
      case 'wallClock':
        cluster.find(operation.who)?.setWallClock(operation.leapMs)
        break
      case 'stage':
        this.#stage(operation)
        break
      case 'restore':
        if (cluster.leader !== undefined) clients.restore(cluster.leader, operation, plan.keys)
        break
      case 'reload':
        this.#reload(operation)
        break
      case 'leave':
        this.#leave(operation)
        break
      case 'boundedRead':
        this.#boundedRead(operation)
        break
      default:
        operation satisfies never
    }
  }

  #boundedRead({ who, key, boundMs, waitMs }: OperationOf<'boundedRead'>): void {
    const node = this.#components.cluster.find(who)
    if (node !== undefined) this.#components.clients.boundedRead(node, { key, boundMs, waitMs })
  }

  /** Reads from a node that believes it is the leader, preferring the one with the oldest term. */
  #leaseRead(who: number, key: number): void {
    const { cluster, clients } = this.#components
    const leaders = cluster.all.filter(({ leads }) => leads)
    leaders.sort((a, b) => (a.raft?.term ?? 0) - (b.raft?.term ?? 0))
    const node = leaders[0] ?? cluster.require(who)
    clients.leaseRead(node, key)
  }

  /** Isolates the leader from the other nodes, but not from its clients, and probes its lease. */
  #cutLeader(cut: OperationOf<'cutLeader'>): void {
    const { cluster } = this.#components
    const { leader } = cluster
    if (leader === undefined) return
    leader.setWallClock(-cut.wallBackMs)
    this.#prelude(leader, cut)
    const instance = leader.instanceName
    cluster.later(cut.delayMs, () => {
      if (this.#isOver || !leader.isUp || leader.instanceName !== instance) return
      const endMs = cluster.loop.nowMs + cut.forMs
      for (const { id } of cluster.present) {
        if (id === leader.id) continue
        cluster.network.clog(id, leader.id, endMs)
        if (cut.prelude !== 'transfer') cluster.network.clog(leader.id, id, endMs)
      }
      this.#chase({ leader, instance, key: cut.key, endMs })
    })
  }

  #prelude(leader: SimNode, { prelude, who, key, forMs }: OperationOf<'cutLeader'>): void {
    const { cluster } = this.#components
    const others = cluster.present.filter((node) => node !== leader)
    switch (prelude) {
      case 'nothing':
        break
      case 'transfer': {
        const target = others[who % Math.max(1, others.length)]
        leader.raft?.transferLeadership(target?.id).catch(ignoreRaftError)
        break
      }
      case 'stall':
        leader.pause(forMs)
        // Requests waiting in its sockets may be handled before its timers.
        cluster.later(forMs, () => this.#components.clients.leaseRead(leader, key))
        break
      case 'reset':
        for (const { id } of others) cluster.network.reset(id, leader.id)
        break
      case 'restart':
        for (const node of others) this.#restart(node, RESTART_TIMEOUTS)
        break
      case 'restartHearing': {
        const hearing = others.filter(({ raft }) => raft?.leader === leader.id)
        for (const node of hearing) this.#restart(node, SHORT_RESTART_TIMEOUTS)
        break
      }
      default:
        prelude satisfies never
    }
  }

  #restart(node: SimNode, timeouts: number): void {
    const { cluster } = this.#components
    node.crash()
    cluster.later(timeouts * this.#timeoutMs, () => {
      if (!node.isUp && !node.isGone) node.start()
    })
  }

  /** Repeatedly writes to the new leader, if there is one, and reads from the isolated one. */
  #chase(target: { leader: SimNode; instance: string; key: number; endMs: number }): void {
    const { cluster, clients } = this.#components
    const { leader, instance, key, endMs } = target
    if (
      cluster.loop.nowMs > endMs + this.#timeoutMs ||
      leader.instanceName !== instance ||
      !leader.leads
    ) {
      return
    }
    const other = cluster.leader
    if (other !== undefined && other !== leader) {
      clients.leaseRead(leader, key)
      clients.write(other, {
        atMs: 0,
        type: 'write',
        who: 0,
        key,
        count: 1,
        swap: false,
        padding: 0,
      })
    }
    cluster.later(this.#timeoutMs / POLLS_PER_TIMEOUT, () => this.#chase(target))
  }

  /** Stages a new server or a learner as a voter, and possibly removes it partway through. */
  #stage({ who, twice, removeMs }: OperationOf<'stage'>): void {
    const { cluster, housekeeping, verdict } = this.#components
    const leader = cluster.leader
    const raft = leader?.raft
    const server = housekeeping.candidate(who)
    if (leader === undefined || raft === undefined || server === undefined) return
    const nowMs = (): number => cluster.loop.nowMs
    const watch = new StagingWatch({ raft, server, verdict, nowMs, timeoutMs: this.#timeoutMs })
    const options = { staging: true, timeoutMs: STAGING_TIMEOUTS * this.#timeoutMs }
    const attempt = async (): Promise<boolean> => {
      try {
        await raft.addVoter(server.id, `at-${server.id}`, options)
        return true
      } catch (error) {
        ignoreRaftError(error)
        return false
      }
    }
    let open = true
    const stage = async (): Promise<void> => {
      const attempts = twice ? [attempt(), attempt()] : [attempt()]
      const promoted = (await Promise.all(attempts)).filter(Boolean)
      open = false
      watch.end(promoted.length)
    }
    housekeeping.track({ node: leader, instance: leader.instanceName, server: server.id }, stage())
    const sample = (): void => {
      if (!open || leader.raft !== raft) return
      watch.sample()
      cluster.later(this.#components.plan.tickMs, sample)
    }
    sample()
    if (removeMs > 0) {
      cluster.later(removeMs, () => {
        if (open && leader.raft === raft && leader.leads)
          raft.removeServer(server.id).catch(ignoreRaftError)
      })
    }
  }

  /** Reloads options at run time. Either all of them change, or none do and the call fails. */
  #reload({ who, electionTicks, heartbeatTicks, snapshotThreshold }: OperationOf<'reload'>): void {
    const { cluster, plan, verdict } = this.#components
    const node = cluster.find(who)
    const { raft } = node ?? {}
    if (node === undefined || raft === undefined) return
    const before = raft.reloadableConfig
    const changes = { electionTicks, heartbeatTicks, snapshotThreshold }
    const desired = { ...before, ...changes }
    let isAccepted = true
    try {
      raft.reloadConfig(changes)
    } catch (error) {
      ignoreRaftError(error)
      isAccepted = false
    }
    const expected = isAccepted ? desired : before
    const isAsExpected = Object.entries(raft.reloadableConfig).every(([name, value]) => {
      return expected[name as keyof typeof expected] === value
    })
    const isLeaseKept = plan.operations?.leases !== true || electionTicks === before.electionTicks
    if (isAsExpected && (isLeaseKept || !isAccepted)) return
    verdict.fail('client-truth', `${node.id} applied only some of the reloaded options`)
  }

  /** Shuts a member down gracefully (a leader transfers leadership first) and restarts it later. */
  #leave({ who, forMs }: OperationOf<'leave'>): void {
    const { cluster } = this.#components
    const node = cluster.find(who)
    const raft = node?.raft
    if (node === undefined || raft === undefined) return
    const instance = node.instanceName
    node.leaving = true
    const isSame = (): boolean => node.isUp && node.instanceName === instance
    const leave = async (): Promise<void> => {
      await raft.shutdown({ transfer: true })
      if (isSame()) node.crash()
      cluster.later(forMs, () => {
        if (!node.isUp && !node.isGone) node.start()
      })
    }
    leave().catch(ignoreRaftError)
    this.#expectEnd(isSame, `${instance} did not shut down`)
  }

  #expectEnd(isUp: () => boolean, detail: string): void {
    const { cluster, verdict } = this.#components
    cluster.later(LEAVE_TIMEOUTS * this.#timeoutMs, () => {
      if (isUp()) verdict.fail('lost-call', detail)
    })
  }
}

/** Ignores a `RaftError`, which operations may fail with. Rethrows anything else. */
function ignoreRaftError(error: unknown): void {
  if (!isRaftError(error)) throw error
}
