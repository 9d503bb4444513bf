/**
 * An in-process swarm with the real store, codec and control plane, and fake agents that only
 * pretend to run tasks. Time comes from a {@link ManualClock}. The invariants are checked after
 * every applied entry.
 */
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { parseIpv4, parseIpv4Range } from '../../base/ipv4.ts'
import { seededRandom, type Random } from '../../base/random.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { encodeTransaction } from '../../store/codec.ts'
import { LATEST_FORMAT, formatOf } from '../../store/format.ts'
import type { LeaseRequest } from '../../store/leases.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Task, TaskState, TaskStatus } from '../../store/tables/tasks.ts'
import { shouldRestart, successorTaskId } from '../../store/specs/restart-policy.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import type { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft } from '../../store/testing/fixtures.ts'
import type {
  Action,
  Draft,
  ProposeOptions,
  Proposer,
} from '../../store/transactions/transaction.ts'
import { hasStopped } from '../model/node-condition.ts'
import type { PlannerOptions } from '../planner/planner.ts'
import { isReloading } from '../state/config-reload.ts'
import { createService, updateService } from '../commands/commands.ts'
import { ControlPlane } from '../planner/control-plane.ts'
import type { Reachability } from '../planner/node-planner.ts'
import type { Writable } from '../plan/plan.ts'
import { isStandby } from '../model/task-state.ts'
import { LeaseHolders } from './lease-holders.ts'
import { ManualClock } from './manual-clock.ts'
import { delaysHandover, isTakingOver } from '../../store/specs/task-handover.ts'

/** How a fake agent treats tasks of an image. */
type Behaviour = 'run' | 'wait' | 'reject' | 'fail' | 'complete' | 'hang'

const STEPS: readonly TaskState[] = ['accepted', 'preparing', 'ready', 'starting', 'running']

export class FakeSwarm implements Proposer {
  readonly clock = new ManualClock()
  readonly random: Random
  readonly machine = new StoreStateMachine()
  readonly control: ControlPlane
  /** Read whenever the control plane starts. */
  readonly options: Writable<PlannerOptions> = { nodeId: 'n0' }
  /** Checks to run whenever the agents and the clock have taken a step. */
  readonly afterEachStep: (() => void)[] = []
  readonly holders: LeaseHolders
  /** Nodes whose links are cut. They send no reports or heartbeats and receive no assignments. */
  readonly unreachable = new Set<string>()
  /** The unreachable nodes on which nothing is running any more. */
  readonly poweredOff = new Set<string>()
  /** The outage reasons that nodes reported before they became unreachable. */
  readonly outages = new Map<string, string>()
  /** Nodes whose daemon announced that it is stopping. */
  readonly restarting = new Set<string>()
  /** Nodes that do not restart their own tasks. */
  readonly withoutRestarts = new Set<string>()
  /** Image → behaviour. The default is `run`. */
  readonly behaviours = new Map<string, Behaviour>()
  /**
   * Config ID → what happens when a container reloads it: the reload is rejected or the container
   * exits.
   */
  readonly badConfigs = new Map<string, 'rejected' | 'fatal'>()
  /** Errors with which the control plane's next proposals fail, without taking effect. */
  readonly rejections: SwarmError[] = []
  /** The node's check before a task starts. It returns fields for the task's status. */
  admit: ((task: Task) => Pick<TaskStatus, 'volumes' | 'missingVolumes' | 'err'>) | undefined
  /** False if the test brings its own nodes, as `fake-fleet.ts` does. */
  hasAgents = true
  /** Latency of the control plane's proposals. Other writes can be applied in the meantime. */
  latencyMs = 0
  /**
   * Number of upcoming proposals whose response is lost: they take effect but fail with TIMED_OUT.
   */
  lostResponses = 0
  /** Number of the control plane's proposals that the store rejected. */
  conflicts = 0
  /** The fields of each warning that the control plane logged. */
  readonly warnings: object[] = []
  /** The names of the rules that have decided a slot. */
  rules = new Set<string>()
  /** Number of transactions that the control plane has proposed. */
  controlTransactions = 0
  /** Whether the control plane is waiting for the result of a proposal. */
  isProposing = false
  readonly reachability: Reachability = {
    lastReachableMs: (nodeId) => this.#lastReachableMs(nodeId),
    outageOf: (nodeId) => this.outages.get(nodeId),
    isRestarting: (nodeId) => this.restarting.has(nodeId),
    isUnseen: (nodeId) => !this.#lastHeardMs.has(nodeId),
  }
  readonly #lastHeardMs = new Map<string, number>()
  #index = 0

  constructor(seed = 1, subnetSize = 24, format: number = LATEST_FORMAT) {
    this.random = seededRandom(seed)
    const { store } = this.machine
    this.control = new ControlPlane(
      {
        store,
        proposer: { propose: (actions, options) => this.#proposeControl(actions, options) },
        clock: this.clock,
        random: this.random,
        log: {
          ...silentLogger,
          warn: (fields) => this.warnings.push(fields),
          debug: ({ rules = [] }: { rules?: string[] }) =>
            rules.forEach((rule) => this.rules.add(rule)),
        },
        reachability: this.reachability,
      },
      this.options,
    )
    const { clock, random, unreachable, control } = this
    const ask = (nodeId: string, request: LeaseRequest) =>
      control.leases?.answer(nodeId, [request])[0]
    this.holders = new LeaseHolders({ clock, random, store, unreachable, ask })
    this.write([{ type: 'create', table: 'cluster', object: clusterDraft({ subnetSize, format }) }])
  }

  get store(): Store {
    return this.machine.store
  }

  /** Adds `count` nodes `n0`, `n1` …, and starts the leader on `n0`. */
  async start(count: number, fields: Partial<Draft<Node>> = {}): Promise<void> {
    for (let number = 0; number < count; number += 1) this.addNode(`n${number}`, fields)
    this.control.start()
    await this.settle()
  }

  addNode(id: string, fields: Partial<Draft<Node>> = {}): void {
    const description = { ...nodeDraft(id).description, enforcesLeases: true }
    const status = { state: 'unknown', message: '' } as const
    const object = nodeDraft(id, { description, status, ...fields })
    this.write([{ type: 'create', table: 'nodes', object }])
  }

  updateNode(id: string, change: (node: Node) => Partial<Draft<Node>>): void {
    const node = this.store.get('nodes', id)
    if (node === undefined) return
    const { meta, ...rest } = node
    const object = { ...rest, ...change(node) }
    this.write([{ type: 'update', table: 'nodes', object, version: meta.version }])
  }

  setAvailability(id: string, availability: 'active' | 'pause' | 'drain'): void {
    this.updateNode(id, (node) => ({ spec: { ...node.spec, Availability: availability } }))
  }

  createService(spec: ServiceSpec): string {
    const id = newIdentifier(this.random)
    this.write(createService(this.store, { id, spec }))
    return id
  }

  updateService(id: string, change: (spec: ServiceSpec) => ServiceSpec, rollback = false): void {
    const service = this.service(id)
    const version = service.specVersion
    const at = '2026-01-01T00:00:00.000Z'
    const spec = change(service.spec)
    this.write(updateService(this.store, { id, version, spec, rollback, at }))
  }

  service(id: string): Service {
    const service = this.store.get('services', id)
    if (service === undefined) throw new Error(`service ${id} is gone`)
    return service
  }

  tasks(serviceId: string): Task[] {
    return this.store.find('tasks', 'serviceId', serviceId)
  }

  /** Returns the tasks whose observed and desired state is running, on nodes that are not down. */
  running(serviceId: string): Task[] {
    return this.tasks(serviceId).filter(
      (task) =>
        task.status.state === 'running' &&
        task.desiredState === 'running' &&
        this.store.get('nodes', task.nodeId)?.status.state !== 'down',
    )
  }

  /** Whether the task's process exists, whatever the leader believes about its node. */
  isRunning(task: Task): boolean {
    if (!this.hasAgents) return false
    if (task.status.state !== 'running' || this.holders.wasStopped(task)) return false
    return this.store.get('nodes', task.nodeId) !== undefined && !this.poweredOff.has(task.nodeId)
  }

  /**
   * Applies actions as a user's transaction.
   * @throws Error if the transaction is rejected
   */
  write(actions: readonly Action[], at?: string): void {
    const result = this.#apply(actions, newIdentifier(this.random), at)
    if (!result.ok) throw new Error(`${result.code}: ${result.message}`)
  }

  /** Reports that a running task has ended, as its node would. */
  endTask(task: Task, state: 'failed' | 'complete'): void {
    const status = {
      state,
      timestamp: '',
      message: state,
      container: { id: task.id, pid: 0 },
      ...withoutUndefined({ volumes: task.status.volumes }),
    }
    this.holders.release(task)
    this.write([{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }])
  }

  /** Reports that a running task has failed and that its node has already restarted it. */
  crashTask(task: Task): void {
    if (this.holders.wasStopped(task)) return
    const container = { id: task.id, pid: 0 }
    this.#maybeRestart({ ...task, status: { ...task.status, state: 'failed', container } })
    const successor = this.store.get('tasks', successorTaskId(task.id))
    if (successor !== undefined) this.holders.restart(successor)
  }

  propose(actions: readonly Action[], options: ProposeOptions = {}): Promise<{ index: number }> {
    return this.#propose(actions, options)
  }

  /**
   * Stops the control plane, as if this node had lost leadership. A proposal in flight may still
   * take effect.
   */
  async depose(): Promise<void> {
    const stopped = this.control.stop()
    await this.clock.advance(this.latencyMs)
    await stopped
  }

  /** Restarts the leader's daemon, which forgets when it last reached each node. */
  async restartLeader(): Promise<void> {
    await this.depose()
    this.#lastHeardMs.clear()
    this.control.start()
  }

  /** Runs the leader and the agents for `durationMs`. A task changes its state once per step. */
  async settle(durationMs = 100, stepMs = 10): Promise<void> {
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += stepMs) {
      this.holders.step()
      for (const node of this.store.list('nodes')) this.#stepAgent(node.id)
      await this.clock.advance(stepMs)
      for (const check of this.afterEachStep) check()
    }
  }

  #lastReachableMs(nodeId: string): number | undefined {
    if (!this.unreachable.has(nodeId)) this.#lastHeardMs.set(nodeId, this.clock.monotonicMs())
    return this.#lastHeardMs.get(nodeId)
  }

  async #proposeControl(
    actions: readonly Action[],
    options: ProposeOptions = {},
  ): Promise<{ index: number }> {
    const rejection = this.rejections.shift()
    if (rejection !== undefined) throw rejection
    this.controlTransactions += 1
    const lost = this.lostResponses > 0
    if (lost) this.lostResponses -= 1
    if (this.latencyMs > 0) {
      this.isProposing = true
      const signal = lost ? undefined : options.signal
      await delay(this.clock, this.latencyMs, signal).finally(() => (this.isProposing = false))
    }
    if (lost) {
      this.#apply(actions, newIdentifier(this.random))
      throw new SwarmError('TIMED_OUT', 'the response was lost')
    }
    try {
      return await this.#propose(actions, options)
    } catch (error) {
      this.conflicts += 1
      throw error
    }
  }

  async #propose(actions: readonly Action[], options: ProposeOptions): Promise<{ index: number }> {
    await Promise.resolve()
    options.signal?.throwIfAborted()
    const result = this.#apply(actions, options.requestId ?? newIdentifier(this.random))
    if (!result.ok) throw new SwarmError(result.code, result.message)
    return { index: result.index }
  }

  #apply(actions: readonly Action[], requestId: string, at = '2026-01-01T00:00:00.000Z') {
    this.#index += 1
    const raise = actions.find((action) => action.type === 'raiseFormat')
    const format = raise?.format ?? formatOf(this.store)
    const data = encodeTransaction({ requestId, at, actions }, { format })
    const [result] = this.machine.apply([{ index: this.#index, term: 1, data }])
    if (result === undefined) throw new Error('no result')
    checkInvariants(this.store)
    return result
  }

  /** Moves each task of the node one step, as an agent would. */
  #stepAgent(nodeId: string): void {
    if (!this.hasAgents || this.unreachable.has(nodeId)) return
    for (const task of this.store.find('tasks', 'nodeId', nodeId)) {
      if (compareTaskStates(task.status.state, 'assigned') >= 0) this.#stepTask(task)
    }
  }

  #stepTask(task: Task): void {
    const shouldBeRunning = compareTaskStates(task.desiredState, 'running') <= 0
    if (isTerminal(task.status.state)) {
      if (shouldBeRunning) this.#maybeRestart(task)
      return
    }
    if (this.holders.wasStopped(task)) {
      this.#report(task, 'shutdown')
      return
    }
    if (!shouldBeRunning) {
      if (this.#behaviour(task) !== 'hang') this.#report(task, 'shutdown')
      return
    }
    const { state } = task.status
    if (state === 'ready' && this.#mustWait(task)) return
    if (state === 'ready' && !this.holders.maybeStart(task)) return
    const checked = state === 'ready' ? this.admit?.(task) : undefined
    if (checked === undefined) this.#advance(task, this.#behaviour(task))
    else if (checked.missingVolumes === undefined) this.#report(task, 'starting', checked)
    else if (checked.err !== task.status.err) this.#report(task, 'ready', checked)
  }

  #mustWait(task: Task): boolean {
    if (isStandby(task)) return true
    if (!isTakingOver(task)) return task.desiredState === 'ready'
    return this.tasks(task.serviceId).some(
      (other) => delaysHandover(task, other) && !hasStopped(this.store, other),
    )
  }

  #advance(task: Task, behaviour: Behaviour): void {
    const { state } = task.status
    // Simulates an image that never arrives.
    if (behaviour === 'wait' && state === 'preparing') return
    if (behaviour === 'reject' && state === 'preparing') this.#report(task, 'rejected')
    else if (behaviour === 'fail' && state === 'starting') this.#report(task, 'failed')
    else if (behaviour === 'complete' && state === 'running') this.#report(task, 'complete')
    else if (state !== 'running') {
      const next = STEPS[STEPS.indexOf(state) + 1]
      if (next !== undefined) this.#report(task, next)
    } else if (isReloading(task)) this.#reload(task)
  }

  #reload(task: Task): void {
    const ids = (task.spec.ContainerSpec.Configs ?? []).map(({ ConfigID: id }) => id)
    const outcomes = ids.map((id) => this.badConfigs.get(id))
    if (outcomes.includes('fatal')) {
      this.#report(task, 'failed')
      return
    }
    const { specVersion = 0 } = task.reload ?? {}
    const reload = { specVersion, ...(outcomes.includes('rejected') ? { err: 'rejected' } : {}) }
    this.#report(task, 'running', { reload })
  }

  #behaviour(task: Task): Behaviour {
    return this.behaviours.get(task.spec.ContainerSpec.Image) ?? 'run'
  }

  #report(task: Task, state: TaskState, fields: Partial<TaskStatus> = {}): void {
    if (isTerminal(state)) this.holders.release(task)
    const hasContainer = state === 'running' || task.status.container !== undefined
    const container = hasContainer ? { container: { id: task.id, pid: 1 } } : {}
    const volumes = withoutUndefined({ volumes: task.status.volumes })
    const status = { state, timestamp: '', message: state, ...container, ...volumes, ...fields }
    this.#apply(
      [{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }],
      newIdentifier(this.random),
    )
  }

  #maybeRestart(task: Task): void {
    if (this.withoutRestarts.has(task.nodeId) || task.status.state === 'rejected') return
    if (!shouldRestart(task)) return
    const successorStatus = { state: 'accepted', timestamp: '', message: 'restarted' } as const
    const { nodeId, status } = task
    this.#apply(
      [{ type: 'restartTask', predecessor: task.id, nodeId, status, successorStatus }],
      newIdentifier(this.random),
    )
  }
}

/** Checks the invariants that must hold after every entry. */
function checkInvariants(store: Store): void {
  const addresses = new Set<string>()
  for (const task of store.list('tasks')) {
    const { address } = task
    const node = store.get('nodes', task.nodeId)
    if (address === undefined || node === undefined || isTerminal(task.status.state)) continue
    if (addresses.has(address)) throw new Error(`address ${address} is assigned twice`)
    addresses.add(address)
    const { subnet } = node
    if (subnet !== undefined && !isHostAddress(address, subnet)) {
      throw new Error(`address ${address} is not a host address in ${subnet}`)
    }
  }
  const subnets = store.list('nodes').flatMap((node) => node.subnet ?? [])
  if (new Set(subnets).size !== subnets.length) throw new Error('a subnet is assigned twice')
  const ports = store
    .list('services')
    .flatMap((service) => service.endpoint?.ports ?? [])
    .filter((port) => port.publishMode === 'ingress')
    .map((port) => `${port.protocol}/${port.publishedPort}`)
  if (new Set(ports).size !== ports.length) throw new Error('a port is published twice')
}

/** Whether the address is in the subnet and is not its network, gateway or broadcast address. */
function isHostAddress(address: string, subnet: string): boolean {
  const cidr = parseIpv4Range(subnet)
  const value = parseIpv4(address)
  if (cidr === undefined || value === undefined) return false
  return value > cidr.base + 1 && value < cidr.base + cidr.size - 1
}
