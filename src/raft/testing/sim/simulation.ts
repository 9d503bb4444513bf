/**
 * Runs the unmodified production runtime on simulated time, network and disk, and checks the
 * invariants after every event. The same plan, seed and actions always produce the same run.
 * Modelled on FoundationDB's simulator and TigerBeetle's `vopr.zig`.
 */
import { assert } from '../../base/assert.ts'
import { errorText } from '../../base/errors.ts'
import type { ConfState, Index, PeerId, Term } from '../../core/log/entry.ts'
import { checkRegister } from './checks/checker.ts'
import { Clients } from './scenarios/clients.ts'
import { Cluster } from './cluster.ts'
import { Rng } from './rng.ts'
import { Disaster } from './scenarios/disaster.ts'
import { DiskChecks } from './checks/disk-checks.ts'
import { EventLoop } from './environment/event-loop.ts'
import { GlobalLog, quorumSatisfies } from './checks/global-log.ts'
import { History } from './checks/history.ts'
import { MembershipAdmin } from './scenarios/membership-admin.ts'
import { Liveness } from './checks/liveness.ts'
import { MachineChecks } from './checks/machine-checks.ts'
import { Nemesis } from './scenarios/nemesis.ts'
import { NodeChecks } from './checks/node-checks.ts'
import { addScenarioActions } from './scenarios/scenario-actions.ts'
import { withScenario } from './scenarios/scenario-bias.ts'
import { addBoundedReads, addOperations, withOperations } from './scenarios/operations.ts'
import { Operators } from './scenarios/operators.ts'
import { randomPlan, electionMs, type Plan } from './plan.ts'
import { randomSchedule } from './schedule.ts'
import type { SimDisk } from './environment/sim-disk.ts'
import { estimateLink, withSlowLinks } from './environment/slow-links.ts'
import { SimNetwork } from './environment/sim-network.ts'
import { Verdict, type Failure, type Invariant } from './checks/verdict.ts'
import { WireChecks } from './checks/wire-checks.ts'
import type { Host } from './event.ts'
import type { Action } from './scenarios/actions.ts'

/** Everything that determines a run. */
export interface Script {
  readonly seed: number
  readonly plan: Plan
  readonly actions: readonly Action[]
}

/** The result of a run. */
export interface Outcome {
  readonly failure: Failure | undefined
  /** A hash of everything that happened in the run. */
  readonly hash: string
  readonly events: number
  readonly virtualMs: number
  /** Activity counters: entries committed, leaders elected, membership changes and so on. */
  readonly committed: number
  readonly leaders: number
  readonly changes: number
  readonly writes: number
  readonly reads: number
  readonly boundedReads: number
  readonly snapshots: number
  /** Number of disaster recoveries from a single surviving member. */
  readonly recoveries: number
  /**
   * `searched` is the number of registers checked for linearizability. `gaveUp` is the number of
   * those checks that reached the step limit.
   */
  readonly searched: number
  readonly gaveUp: number
}

/** Election timeouts within which a healed group must make progress. */
const LIVENESS_TIMEOUTS = 60
/** Election timeouts within which the initial configuration must be on disk. */
const START_TIMEOUTS = 20
/** Minimum number of election timeouts to keep running after isolated nodes rejoin. */
const REJOIN_TIMEOUTS = 5
/** Maximum time that a message can be in flight, in election timeouts. */
const IN_FLIGHT_TIMEOUTS = 10
/** Interval between rounds of membership maintenance, in election timeouts. */
const ROUND_TIMEOUTS = 2
/** Default timeout of a client call, in election timeouts. */
const CALL_TIMEOUTS = 3
/** One in this many registers is checked for linearizability by search. */
const SEARCH_SAMPLE_INTERVAL = 3
/** Registers with more operations than this are not searched. */
const SEARCHED_OPERATIONS_MAX = 400

/**
 * Builds the script for a seed. The name passed to each `Rng` is hashed into its state, so changing
 * one of these names changes the run of every seed.
 */
export function buildScript(seed: number): Script {
  const basePlan = withScenario(randomPlan(new Rng(seed, 'plan')), new Rng(seed, 'focus'))
  const withOperators = withOperations(basePlan, new Rng(seed, 'what operators do'))
  const plan = withSlowLinks(withOperators, new Rng(seed, 'slow lines'))
  const faults = randomSchedule(new Rng(seed, 'schedule'), plan)
  const actions = addScenarioActions(faults, plan, new Rng(seed, 'episodes'))
  const all = addOperations(actions, plan, new Rng(seed, 'operations'))
  return { seed, plan, actions: addBoundedReads(all, plan, new Rng(seed, 'bounded reads')) }
}

/** Runs a script. Runs in the same process must not overlap. */
export function simulate(script: Script): Promise<Outcome> {
  return new Simulation(script).run()
}

class Simulation {
  readonly #script: Script
  readonly #loop: EventLoop
  readonly #verdict: Verdict
  readonly #log: GlobalLog
  readonly #wire: WireChecks
  readonly #network: SimNetwork
  readonly #machines: MachineChecks
  readonly #history: History
  readonly #clients: Clients
  readonly #cluster: Cluster
  readonly #admin: MembershipAdmin
  readonly #nemesis: Nemesis
  readonly #confs = new Map<Index, ConfState>()
  #liveness: Liveness | undefined

  constructor(script: Script) {
    const { seed, plan } = script
    this.#script = script
    this.#loop = new EventLoop(plan)
    this.#verdict = new Verdict(() => this.#loop.nowMs)
    this.#log = new GlobalLog(this.#verdict)
    this.#machines = new MachineChecks(this.#verdict, this.#log)
    this.#history = new History(this.#verdict, this.#machines, () => this.#loop.nowMs)
    this.#clients = new Clients(this.#history, this.#verdict)
    this.#wire = new WireChecks(this.#verdict, this.#log, {
      disk: (id) => this.#cluster.byId(id)?.disk,
      lastIndex: (id) => this.#cluster.byId(id)?.raft?.lastIndex ?? 0,
      instance: (id) => this.#cluster.byId(id)?.instanceName ?? id,
    })
    const dependencies = { loop: this.#loop, observer: this.#wire }
    this.#network = new SimNetwork(dependencies, seed, { ...plan.network })
    this.#cluster = this.#newCluster()
    const inFlightMs = IN_FLIGHT_TIMEOUTS * electionMs(plan)
    this.#admin = new MembershipAdmin(this.#cluster, new Rng(seed, 'operators'), inFlightMs)
    const shared = {
      cluster: this.#cluster,
      clients: this.#clients,
      admin: this.#admin,
      verdict: this.#verdict,
    }
    this.#nemesis = new Nemesis({ ...shared, operators: new Operators({ ...shared, plan }) })
  }

  async run(): Promise<Outcome> {
    const { plan, actions } = this.#script
    const electionTimeoutMs = electionMs(plan)
    const onRejection = (error: unknown): void => {
      this.#verdict.fail('crash', `an assertion failed: ${errorText(error)}`)
    }
    process.on('unhandledRejection', onRejection)
    try {
      await this.#start()
      for (const action of actions)
        this.#scheduleAt(action.atMs, () => this.#nemesis.perform(action))
      this.#scheduleMaintenance(electionTimeoutMs)
      const endMs = plan.durationInTimeouts * electionTimeoutMs
      await this.#runUntil(endMs, () => false)
      if (this.#verdict.failure === undefined) await this.#checkLiveness(endMs)
      if (this.#verdict.failure === undefined) this.#checkLinearizability()
      await new Promise((resolve) => setImmediate(resolve))
    } catch (error) {
      this.#verdict.fail('crash', errorText(error))
    } finally {
      process.off('unhandledRejection', onRejection)
    }
    return this.#outcome()
  }

  #newCluster(): Cluster {
    const { seed, plan } = this.#script
    const { tickMs, electionTicks, snapshotThreshold, trailingEntries, operations } = plan
    const diskOf: Cluster['diskOf'] = (peer) => this.#cluster.diskOf(peer)
    return new Cluster({
      environment: {
        loop: this.#loop,
        network: this.#network,
        verdict: this.#verdict,
        nodeChecks: new NodeChecks(this.#verdict, this.#log, diskOf),
        machineChecks: this.#machines,
        seed,
        options: {
          tickMs,
          electionTicks,
          snapshotThreshold,
          trailingEntries,
          timeoutMs: (plan.callTimeoutFactor ?? CALL_TIMEOUTS) * electionMs(plan),
          leaseReads: operations?.leases ?? false,
          heartbeatTicks: operations?.heartbeatTicks ?? 1,
          ...plan.limits,
        },
        applyMs: () => (this.#liveness === undefined ? plan.applyMs : 0),
        drift: plan.drift,
        linkEstimate: (...link) =>
          estimateLink(plan, { seed, profile: this.#network.profile }, link),
        onCrash: (instance) => this.#clients.onCrash(instance),
      },
      diskProfile: { ...plan.disk },
      diskObserver: new DiskChecks(this.#verdict, this.#log, {
        durableIndex: ({ id }) => this.#cluster.byId(id)?.driver?.core.durableIndex ?? 0,
        isHeldElsewhere: (disk, index, term) => this.#isHeldElsewhere(disk, index, term),
      }),
    })
  }

  #isHeldElsewhere(excluded: SimDisk, index: Index, term: Term): boolean {
    const conf = this.#confs.get(Math.max(...this.#confs.keys()))
    const holds = (peer: PeerId): boolean => {
      const disk = this.#cluster.diskOf(peer)
      return disk === 'lost' || (disk !== excluded && disk?.holds(index, term) === true)
    }
    return conf !== undefined && quorumSatisfies(conf, holds)
  }

  async #start(): Promise<void> {
    const { plan } = this.#script
    const { voters, learners } = plan
    const onError = (error: unknown): void => this.#verdict.fail('crash', errorText(error))
    this.#cluster.schedule(0, () => {
      this.#cluster.bootstrap(voters, learners).catch(onError)
    })
    const isStarted = (): boolean => {
      return this.#loop.count > 1 && this.#cluster.activeNodes.every(({ isUp }) => isUp)
    }
    await this.#runUntil(START_TIMEOUTS * electionMs(plan), isStarted)
    assert(isStarted(), 'the simulated group starts in time')
  }

  #scheduleAt(atMs: number, run: () => void): void {
    this.#cluster.schedule(atMs - this.#loop.nowMs, run)
  }

  #scheduleMaintenance(electionTimeoutMs: number): void {
    const round = (): void => {
      if (this.#liveness !== undefined) return
      this.#admin.round()
      this.#cluster.schedule(ROUND_TIMEOUTS * electionTimeoutMs, round)
    }
    this.#cluster.schedule(ROUND_TIMEOUTS * electionTimeoutMs, round)
  }

  /** Runs until the time `untilMs` is reached, an invariant fails, or `isDone` returns true. */
  #runUntil(untilMs: number, isDone: () => boolean): Promise<void> {
    return this.#loop.run(untilMs, (host) => {
      this.#observe(host)
      return this.#verdict.failure === undefined && !isDone()
    })
  }

  /** Checks the node that the last event ran on, or all nodes if it ran outside any process. */
  #observe(host: Host | undefined): void {
    this.#verdict.mix(this.#loop.nowMs * 1000)
    for (const node of this.#cluster.all) {
      if (node.host === undefined || (host !== undefined && node.host !== host)) continue
      node.observe()
      const membership = node.driver?.membership
      if (membership !== undefined) this.#confs.set(membership.index, membership.conf)
    }
  }

  async #checkLiveness(fromMs: number): Promise<void> {
    const { plan, seed } = this.#script
    const timeoutMs = electionMs(plan)
    const liveness = new Liveness({
      cluster: this.#cluster,
      clients: this.#clients,
      admin: this.#admin,
      rng: new Rng(seed, 'victims'),
      timeoutMs,
      newId: () => this.#history.newId(),
    })
    this.#liveness = liveness
    this.#nemesis.end()
    liveness.begin(this.#confs)
    await this.#runUntil(fromMs + LIVENESS_TIMEOUTS * timeoutMs, () => liveness.hasProgressed)
    if (!this.#verify(liveness.hasProgressed, 'liveness', liveness)) return
    // Reconnect the nodes that were left isolated.
    liveness.rejoin()
    const rejoinMs = this.#loop.nowMs
    await this.#runUntil(rejoinMs + REJOIN_TIMEOUTS * timeoutMs, () => false)
    await this.#runUntil(rejoinMs + LIVENESS_TIMEOUTS * timeoutMs, () => liveness.hasProgressed)
    if (!this.#verify(liveness.hasProgressed, 'liveness', liveness)) return
    if (!this.#verify(liveness.isStable, 'stability', liveness)) return
    liveness.drill()
    const drillMs = this.#loop.nowMs
    await this.#runUntil(drillMs + LIVENESS_TIMEOUTS * timeoutMs, () => liveness.hasProgressed)
    if (!this.#verify(liveness.hasProgressed, 'liveness', liveness)) return
    await this.#checkDisasterRecovery(liveness)
  }

  async #checkDisasterRecovery(liveness: Liveness): Promise<void> {
    const { plan, seed } = this.#script
    const rng = new Rng(seed, 'disaster')
    if (!Disaster.shouldOccur(rng)) return
    const timeoutMs = electionMs(plan)
    const dependencies = { cluster: this.#cluster, clients: this.#clients, verdict: this.#verdict }
    const disaster = new Disaster({ ...dependencies, rng, keys: plan.keys, timeoutMs })
    disaster.begin()
    for (const phase of [() => {}, () => disaster.exerciseSurvivor()]) {
      phase()
      liveness.reset()
      const endMs = this.#loop.nowMs + LIVENESS_TIMEOUTS * timeoutMs
      await this.#runUntil(endMs, () => disaster.isRecovered && liveness.hasProgressed)
      const isDone = disaster.isRecovered && liveness.hasProgressed
      if (!this.#verify(isDone, 'liveness', liveness)) return
    }
    this.#recoveries = 1
  }

  #verify(condition: boolean, invariant: Invariant, liveness: Liveness): boolean {
    if (!condition) this.#verdict.fail(invariant, liveness.describe())
    return this.#verdict.failure === undefined
  }

  #recoveries = 0
  #searched = 0
  #gaveUp = 0

  /**
   * Checks a sample of the registers for linearizability by searching for a valid order of their
   * operations, without using log indexes.
   */
  #checkLinearizability(): void {
    const { seed, plan } = this.#script
    for (let key = 1; key <= plan.keys; key += 1) {
      if ((seed + key) % SEARCH_SAMPLE_INTERVAL !== 0) continue
      const operations = this.#history.operations(key)
      if (operations.length === 0 || operations.length > SEARCHED_OPERATIONS_MAX) continue
      this.#searched += 1
      const result = checkRegister(operations)
      if (result === 'gaveUp') this.#gaveUp += 1
      if (result === 'violation') {
        this.#verdict.fail('linearizability', `the history of register ${key} is not linearizable`)
      }
    }
  }

  #outcome(): Outcome {
    const { failure, hash } = this.#verdict
    const { writes, reads, bounded } = this.#history.counts
    return {
      failure,
      hash,
      events: this.#loop.count,
      virtualMs: this.#loop.nowMs,
      committed: this.#log.last,
      leaders: this.#log.leaders,
      changes: this.#admin.changes,
      writes,
      reads,
      boundedReads: bounded,
      snapshots: this.#wire.sent.get('snap') ?? 0,
      recoveries: this.#recoveries,
      searched: this.#searched,
      gaveUp: this.#gaveUp,
    }
  }
}
