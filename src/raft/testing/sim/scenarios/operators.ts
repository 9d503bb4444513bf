/**
 * Executes the operations of a schedule (`operations.ts`) on behalf of operators and adversarial
 * clients. An adversarial client writes to the current leader and reads from any other node that
 * still believes it is the leader, which exposes a lease that lasts too long.
 */
import { isRaftError } from '../../../base/errors.ts'
import type { Clients } from './clients.ts'
import type { Cluster } from '../cluster.ts'
import type { MembershipAdmin } from './membership-admin.ts'
import { electionMs, type Plan } from '../plan.ts'
import type { SimNode } from '../environment/sim-node.ts'
import { StagingChecker } from '../checks/staging-checks.ts'
import type { Verdict } from '../checks/verdict.ts'
import type { Operation } from './actions.ts'

/** Timeout for staging a server, in election timeouts. */
const STAGING_TIMEOUTS = 12
/** Number of times per election timeout that a client probes for stale reads. */
const POLLS_PER_TIMEOUT = 20
/** Time within which a graceful shutdown must finish, in election timeouts. */
const SHUTDOWN_TIMEOUTS = 40
/**
 * Downtime of the other nodes when they are restarted before the leader is isolated, in election
 * timeouts. The shorter one is for `restartFollowers`.
 */
const RESTART_TIMEOUTS = 0.2
const SHORT_RESTART_TIMEOUTS = 0.02

interface OperatorComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly admin: MembershipAdmin
  readonly verdict: Verdict
  readonly plan: Plan
}

type OperationOfType<T extends Operation['type']> = Operation & { readonly type: T }

export class Operators {
  readonly #components: OperatorComponents
  readonly #timeoutMs: number
  #hasEnded = false

  constructor(components: OperatorComponents) {
    this.#components = components
    this.#timeoutMs = electionMs(components.plan)
  }

  /** Ends the fault phase. No more leaders are isolated. */
  end(): void {
    this.#hasEnded = true
  }

  perform(operation: Operation): void {
    const { cluster, clients, plan } = this.#components
    switch (operation.type) {
      case 'leaseRead':
        this.#leaseRead(operation.target, operation.key)
        break
      case 'leaseRace':
        this.#isolateLeader(operation)
        break
      case 'wallClock':
        cluster.find(operation.target)?.jumpWallClock(operation.jumpMs)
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

  #boundedRead({ target, key, boundMs, waitMs }: OperationOfType<'boundedRead'>): void {
    const node = this.#components.cluster.find(target)
    if (node !== undefined) this.#components.clients.boundedRead(node, { key, boundMs, waitMs })
  }

  /** Reads from a node that believes it is the leader, preferring the one with the oldest term. */
  #leaseRead(target: number, key: number): void {
    const { cluster, clients } = this.#components
    const leaders = cluster.all.filter(({ isLeader }) => isLeader)
    leaders.sort((a, b) => (a.raft?.term ?? 0) - (b.raft?.term ?? 0))
    const node = leaders[0] ?? cluster.require(target)
    clients.leaseRead(node, key)
  }

  /** Isolates the leader from the other nodes, but not from its clients, and probes its lease. */
  #isolateLeader(operation: OperationOfType<'leaseRace'>): void {
    const { cluster } = this.#components
    const { leader } = cluster
    if (leader === undefined) return
    leader.jumpWallClock(-operation.wallClockRewindMs)
    this.#runPrelude(leader, operation)
    const instance = leader.instanceName
    cluster.schedule(operation.delayMs, () => {
      if (this.#hasEnded || !leader.isUp || leader.instanceName !== instance) return
      const endMs = cluster.loop.nowMs + operation.durationMs
      for (const { id } of cluster.activeNodes) {
        if (id === leader.id) continue
        cluster.network.clog(id, leader.id, endMs)
        if (operation.prelude !== 'transfer') cluster.network.clog(leader.id, id, endMs)
      }
      this.#probeStaleReads({ leader, instance, key: operation.key, endMs })
    })
  }

  #runPrelude(
    leader: SimNode,
    { prelude, target, key, durationMs }: OperationOfType<'leaseRace'>,
  ): void {
    const { cluster } = this.#components
    const others = cluster.activeNodes.filter((node) => node !== leader)
    switch (prelude) {
      case 'nothing':
        break
      case 'transfer': {
        const peer = others[target % Math.max(1, others.length)]
        leader.raft?.transferLeadership(peer?.id).catch(ignoreRaftError)
        break
      }
      case 'stall':
        leader.pause(durationMs)
        // When the leader resumes, it may handle requests that are waiting in its sockets before it
        // runs its timers.
        cluster.schedule(durationMs, () => this.#components.clients.leaseRead(leader, key))
        break
      case 'reset':
        for (const { id } of others) cluster.network.reset(id, leader.id)
        break
      case 'restart':
        for (const node of others) this.#restart(node, RESTART_TIMEOUTS)
        break
      case 'restartFollowers': {
        const followers = others.filter(({ raft }) => raft?.leader === leader.id)
        for (const node of followers) this.#restart(node, SHORT_RESTART_TIMEOUTS)
        break
      }
      default:
        prelude satisfies never
    }
  }

  #restart(node: SimNode, downtimeInTimeouts: number): void {
    const { cluster } = this.#components
    node.crash()
    cluster.schedule(downtimeInTimeouts * this.#timeoutMs, () => {
      if (!node.isUp && !node.isGone) node.start()
    })
  }

  /** Repeatedly writes to the new leader, if there is one, and reads from the isolated one. */
  #probeStaleReads(probe: { leader: SimNode; instance: string; key: number; endMs: number }): void {
    const { cluster, clients } = this.#components
    const { leader, instance, key, endMs } = probe
    if (
      cluster.loop.nowMs > endMs + this.#timeoutMs ||
      leader.instanceName !== instance ||
      !leader.isLeader
    ) {
      return
    }
    const other = cluster.leader
    if (other !== undefined && other !== leader) {
      clients.leaseRead(leader, key)
      clients.write(other, {
        atMs: 0,
        type: 'write',
        target: 0,
        key,
        count: 1,
        swap: false,
        padding: 0,
      })
    }
    cluster.schedule(this.#timeoutMs / POLLS_PER_TIMEOUT, () => this.#probeStaleReads(probe))
  }

  /** Stages a new server or a learner as a voter, and possibly removes it partway through. */
  #stage({ target, twice, removeAfterMs }: OperationOfType<'stage'>): void {
    const { cluster, admin, verdict } = this.#components
    const leader = cluster.leader
    const raft = leader?.raft
    const server = admin.candidate(target)
    if (leader === undefined || raft === undefined || server === undefined) return
    const nowMs = (): number => cluster.loop.nowMs
    const checker = new StagingChecker({ raft, server, verdict, nowMs, timeoutMs: this.#timeoutMs })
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
    let isStaging = true
    const stage = async (): Promise<void> => {
      const attempts = twice ? [attempt(), attempt()] : [attempt()]
      const promoted = (await Promise.all(attempts)).filter(Boolean)
      isStaging = false
      checker.end(promoted.length)
    }
    admin.track({ node: leader, instance: leader.instanceName, server: server.id }, stage())
    const sample = (): void => {
      if (!isStaging || leader.raft !== raft) return
      checker.sample()
      cluster.schedule(this.#components.plan.tickMs, sample)
    }
    sample()
    if (removeAfterMs > 0) {
      cluster.schedule(removeAfterMs, () => {
        if (isStaging && leader.raft === raft && leader.isLeader)
          raft.removeServer(server.id).catch(ignoreRaftError)
      })
    }
  }

  /**
   * Reloads options at run time, and checks that either all of them change, or none do and the call
   * fails.
   */
  #reload({
    target,
    electionTicks,
    heartbeatTicks,
    snapshotThreshold,
  }: OperationOfType<'reload'>): void {
    const { cluster, plan, verdict } = this.#components
    const node = cluster.find(target)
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
    const isLeaseUnchanged =
      plan.operations?.leases !== true || electionTicks === before.electionTicks
    if (isAsExpected && (isLeaseUnchanged || !isAccepted)) return
    verdict.fail('client-result', `${node.id} applied only some of the reloaded options`)
  }

  /** Shuts a member down gracefully (a leader transfers leadership first) and restarts it later. */
  #leave({ target, durationMs }: OperationOfType<'leave'>): void {
    const { cluster } = this.#components
    const node = cluster.find(target)
    const raft = node?.raft
    if (node === undefined || raft === undefined) return
    const instance = node.instanceName
    node.leaving = true
    const isSameInstance = (): boolean => node.isUp && node.instanceName === instance
    const leave = async (): Promise<void> => {
      await raft.shutdown({ transfer: true })
      if (isSameInstance()) node.crash()
      cluster.schedule(durationMs, () => {
        if (!node.isUp && !node.isGone) node.start()
      })
    }
    leave().catch(ignoreRaftError)
    this.#expectShutdown(isSameInstance, `${instance} did not shut down`)
  }

  #expectShutdown(isUp: () => boolean, detail: string): void {
    const { cluster, verdict } = this.#components
    cluster.schedule(SHUTDOWN_TIMEOUTS * this.#timeoutMs, () => {
      if (isUp()) verdict.fail('lost-call', detail)
    })
  }
}

/** Ignores a `RaftError`, which operations may fail with. Rethrows anything else. */
function ignoreRaftError(error: unknown): void {
  if (!isRaftError(error)) throw error
}
