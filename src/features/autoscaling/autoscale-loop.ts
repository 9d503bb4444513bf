/**
 * Measures the autoscaled services and proposes the planner's decisions. It runs on the leader and
 * keeps its state in memory, so a new leader starts every warm-up and scale-down delay again.
 *
 * A service is due at each multiple of its interval. Services with the same interval are therefore
 * measured together, with one request to each of their nodes.
 */
import { deadline } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import type { ScalingDecision } from '../../store/audit/scaling-decision.ts'
import type { LoopBody, LoopContext } from '../../store/loops/loop.ts'
import { hasAutoscaleLabel, type AutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { autoscaleProblem } from '../../control/commands/autoscale-rules.ts'
import { autoscalePolicyOf } from '../../control/state/autoscaled-count.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { measurementIntervalMs } from './interval.ts'
import type { AutoscalingStatus, TaskUsage } from './interfaces.ts'
import { planScaling, type ScalingPlan } from './scaling-plan.ts'
import { TaskMeter, type NodeResult, type Round } from './task-meter.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { shownTasks } from '../../store/specs/standby.ts'

/** Maximum number of concurrent requests to nodes. Further requests are queued. */
export const CONCURRENT_READS_MAX = 16

/** A node that takes longer counts as unmeasured in this round. */
const READ_TIMEOUT_MS = 5_000

export interface AutoscaleComponents extends ClockAndLog {
  /** Must decrypt the options of volumes. */
  readonly store: StoreView
  readonly proposer: Proposer
  readonly usage: TaskUsage
}

interface Watched {
  readonly meter: TaskMeter
  dueMs: number
  /** Set if the last round failed. */
  failure?: { readonly error: unknown; readonly isRepeated: boolean } | undefined
  latest?: { readonly plan: ScalingPlan; readonly specVersion: number; readonly atMs: number }
}

export class AutoscaleLoop implements LoopBody {
  readonly #components: AutoscaleComponents & LoopContext
  readonly #nodeId: string
  readonly #watched = new Map<string, Watched>()
  readonly #reads = new Semaphore(CONCURRENT_READS_MAX)

  constructor(components: AutoscaleComponents & LoopContext, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
  }

  /** @throws the error of a service whose last two rounds failed, until a later round succeeds */
  async pass(): Promise<void> {
    const { clock, requestPass } = this.#components
    this.#watchServices()
    await this.#runDueServices()
    const dueMs = this.#watched.values().reduce((min, next) => Math.min(min, next.dueMs), Infinity)
    requestPass(dueMs - clock.monotonicMs())
    for (const { failure } of this.#watched.values()) if (failure?.isRepeated) throw failure.error
  }

  #watchServices(): void {
    const services = this.#components.store.list('services').filter(hasAutoscaleLabel)
    const serviceIds = new Set(services.map(({ id }) => id))
    for (const id of this.#watched.keys()) if (!serviceIds.has(id)) this.#watched.delete(id)
    for (const id of serviceIds) {
      const watched = this.#watched.get(id) ?? { meter: new TaskMeter(), dueMs: Infinity }
      watched.dueMs = Math.min(watched.dueMs, this.#nextDueMs(id))
      this.#watched.set(id, watched)
    }
  }

  /** Returns undefined until the service has been assessed. */
  status(serviceId: string): AutoscalingStatus | undefined {
    const latest = this.#watched.get(serviceId)?.latest
    if (latest === undefined) return undefined
    const { reason, loads, measured } = latest.plan
    const ageMs = Math.round(this.#components.clock.monotonicMs() - latest.atMs)
    return { reason, loads, measured, ageMs }
  }

  #nextDueMs(serviceId: string): number {
    const { store, clock } = this.#components
    const found = this.#find(serviceId)
    if (found === undefined) return Infinity
    const intervalMs = measurementIntervalMs(store, serviceId, found.policy)
    return (Math.floor(clock.monotonicMs() / intervalMs) + 1) * intervalMs
  }

  /** Returns undefined if the service is gone, or if an older release stored an unusable label. */
  #find(id: string): { readonly service: Service; readonly policy: AutoscalePolicy } | undefined {
    const { store } = this.#components
    const service = store.get('services', id)
    if (service === undefined || autoscaleProblem(service.spec) !== undefined) return undefined
    const policy = autoscalePolicyOf(store, service.spec)
    return policy && { service, policy }
  }

  #tasksOf(serviceId: string): Task[] {
    const tasks = shownTasks(this.#components.store.find('tasks', 'serviceId', serviceId))
    return tasks.filter(shouldRun).toSorted((a, b) => a.slot - b.slot)
  }

  async #runDueServices(): Promise<void> {
    const { store, clock, log } = this.#components
    const startMs = clock.monotonicMs()
    const due = [...this.#watched].filter(([, { dueMs }]) => dueMs <= startMs)
    const nodes = await this.#measure(due.map(([id]) => id))
    for (const [id, watched] of due) {
      this.#components.signal.throwIfAborted()
      const isRepeated = watched.failure !== undefined
      watched.failure = undefined
      try {
        // The scheduled time is free of jitter, so a delay of N intervals takes exactly N rounds.
        await this.#assess(id, watched, { nowMs: watched.dueMs, nodes })
      } catch (error) {
        // If a user changed the service in the meantime, the decision is merely out of date.
        if (isSwarmError(error, 'OUT_OF_SEQUENCE')) continue
        watched.failure = { error, isRepeated }
        const service = store.get('services', id)?.spec.Name
        if (!isRepeated) log.warn({ service, err: error }, 'could not scale a service')
      }
    }
    for (const [id, watched] of due) watched.dueMs = this.#nextDueMs(id)
  }

  async #measure(serviceIds: readonly string[]): Promise<Round['nodes']> {
    const tasks = serviceIds.flatMap((id) => this.#tasksOf(id))
    const running = tasks.filter(({ status }) => status.state === 'running')
    const reads = [...Map.groupBy(running, ({ nodeId }) => nodeId)].map(async ([nodeId, own]) => {
      const ids = [...new Set(own.map(({ serviceId }) => serviceId))]
      const result = await this.#reads.run(this.#components.signal, () => this.#read(nodeId, ids))
      return [nodeId, result] as const
    })
    return new Map(await Promise.all(reads))
  }

  async #read(nodeId: string, serviceIds: readonly string[]): Promise<NodeResult> {
    const { store, usage, clock } = this.#components
    const node = store.get('nodes', nodeId)
    const hostname = node?.description.hostname ?? nodeId
    if (node === undefined || node.status.state === 'down')
      return { hostname, error: 'the node is down' }
    using timeout = deadline(clock, READ_TIMEOUT_MS, 'measurement', this.#components.signal)
    try {
      const { atMs, containers } = await usage.read(nodeId, { serviceIds, signal: timeout.signal })
      return { atMs, tasks: new Map(containers.map((reading) => [reading.id, reading])) }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return { hostname, error: error.message }
    }
  }

  async #assess(id: string, watched: Watched, round: Round): Promise<void> {
    const found = this.#find(id)
    if (found === undefined) return
    const { meter, latest } = watched
    const { specVersion } = found.service
    const plan = planScaling({
      ...found,
      replicas: meter.update(this.#tasksOf(id), round, found.policy.warmupMs),
      isNewSpec: latest?.specVersion !== specVersion,
      lowLoad: latest?.plan.lowLoad,
      nowMs: round.nowMs,
    })
    watched.latest = { plan, specVersion, atMs: this.#components.clock.monotonicMs() }
    if (plan.decision !== undefined) await this.#propose(found.service, plan.decision)
  }

  /** A failed proposal is not retried, because a later round decides from newer measurements. */
  async #propose({ id, spec, specVersion }: Service, decision: ScalingDecision): Promise<void> {
    const { proposer, log } = this.#components
    const origin = { user: '', command: 'autoscale', nodeId: this.#nodeId }
    const { from, to, reason } = decision
    const action = { type: 'scaleService', id, specVersion, decision } as const
    await proposer.propose([action], { origin, signal: this.#components.signal })
    log.info({ service: spec.Name, from, to, reason }, 'autoscaled a service')
  }
}
