/**
 * Caches the health of each service until a commit affects it, so that repeated scrapes and alert
 * checks do not scan all tasks. The cache has no timer, and lives as long as its store.
 */
import type { Clock } from '../../base/clock.ts'
import { isGlobal } from '../../control/model/service-mode.ts'
import { siteCensus } from '../../control/state/site-state.ts'
import { plainVolumeNames } from '../../control/volumes/partners.ts'
import { imageStatusOf } from '../../store/image-holders.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import type { ImageUse } from './image-problems.ts'
import { serviceHealth, type ServiceHealth } from './service-problems.ts'
import { serviceFacts, suspectTaskFacts } from './store-facts.ts'
import { volumeProblems } from './volume-problems.ts'
import { updateHealth } from './update-problems.ts'
import { shownTasks, wantsStandby, type TaskFilter } from '../../store/specs/standby.ts'
import { isReportedHeld } from './held-problems.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { isPending } from '../../control/model/task-state.ts'
import { jobDependencies } from '../../store/specs/job-dependencies.ts'

/** The tables that decide which tasks are desired, or have left data behind. */
const SHARED_INPUTS: ReadonlySet<Change['table']> = new Set(['cluster', 'slotVolumes', 'volumes'])

type CachedService = ServiceHealth & ImageUse & { readonly held: readonly Task[] }

export class ServiceHealthCache {
  readonly #store: StoreView
  readonly #clock: Clock
  readonly #results = new Map<string, CachedService>()
  /** Task ID → monotonic time at which a task that replaces another was seen to start running. */
  readonly #runningSinceMs = new Map<string, number>()
  /** Monotonic time since which this cache has seen every commit. */
  #watchingSinceMs: number

  constructor({ store, clock }: { readonly store: StoreView; readonly clock: Clock }) {
    this.#store = store
    this.#clock = clock
    this.#watchingSinceMs = clock.monotonicMs()
    store.onCommit((commit) => this.#onCommit(commit))
  }

  services(shown?: TaskFilter): CachedService[] {
    return this.#store.list('services').map((service) => {
      const result = this.#results.get(service.id) ?? this.#examine(service, shown)
      // A crash loop ends without a commit, and a takeover needs none either.
      const isLooping = result.problems.some(({ Kind }) => Kind === 'crash-loop')
      const { Labels: labels } = service.spec
      // Whether a site waits depends on the tasks of other services.
      const mayWait = isPerSite(this.#store, service.spec) && jobDependencies(labels).length > 0
      if (!isLooping && !mayWait && !wantsStandby(labels)) this.#results.set(service.id, result)
      return result
    })
  }

  #examine(service: Service, shown?: TaskFilter): CachedService {
    const store = this.#store
    const tasks = store.find('tasks', 'serviceId', service.id)
    // An unavailable site is a problem of its own, and its replicas are not counted as desired.
    const awaited = siteCensus(store, service)?.awaited
    const visible = shownTasks(tasks, shown).filter((task) => {
      return !isPending(task) || task.site === undefined || awaited?.includes(task.site) !== false
    })
    const nowMs = this.#clock.wallMs()
    const health = serviceHealth(serviceFacts(store, service, visible), {
      tasks: suspectTaskFacts(store, visible, (task) => this.#uptimeMs(task), nowMs),
      isNodeDown: (nodeId) => store.get('nodes', nodeId)?.status.state === 'down',
      nowMs,
    })
    const { Image: image } = service.spec.TaskTemplate.ContainerSpec
    const [holders, formerHolders] = [new Set<string>(), new Set<string>()]
    for (const task of tasks) {
      const status = task.spec.ContainerSpec.Image === image ? imageStatusOf(task) : undefined
      if (status === 'present') holders.add(task.nodeId)
      else if (status === 'former' && task.status.container) formerHolders.add(task.nodeId)
    }
    const ofVolumes = volumeProblems(store, service).filter(({ Kind }) => {
      return !health.problems.some((problem) => problem.Kind === Kind)
    })
    const update = updateHealth(store, service)
    const isConverged = health.isConverged && update.isConverged
    const problems = [...health.problems, ...update.problems, ...ofVolumes]
    return {
      isConverged,
      problems,
      service,
      holders,
      formerHolders,
      held: tasks.filter(isReportedHeld),
    }
  }

  /** Relies on the clock of the task's node only if the task started before the cache existed. */
  #uptimeMs({ id, status }: Task): number | undefined {
    if (status.state !== 'running') return undefined
    const nowMs = this.#clock.monotonicMs()
    const sinceMs = this.#runningSinceMs.get(id)
    if (sinceMs !== undefined) return nowMs - sinceMs
    const reportedMs = this.#clock.wallMs() - Date.parse(status.timestamp)
    return Math.max(reportedMs || 0, nowMs - this.#watchingSinceMs)
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'changes') {
      for (const change of commit.changes) this.#onChange(change)
      return
    }
    this.#results.clear()
    this.#runningSinceMs.clear()
    this.#watchingSinceMs = this.#clock.monotonicMs()
  }

  #onChange(change: Change): void {
    if (change.table === 'services') this.#onServiceChange(change)
    else if (change.table === 'tasks') this.#onTaskChange(change)
    else if (change.table === 'nodes') this.#onNodeChange(change)
    else if (SHARED_INPUTS.has(change.table)) this.#results.clear()
  }

  /** Services that mount the same volume affect each other's problems. */
  #onServiceChange({ id, before, after }: Extract<Change, { table: 'services' }>): void {
    this.#results.delete(id)
    const names = [before, after].flatMap((each) => (each ? plainVolumeNames(each.spec) : []))
    for (const name of names) {
      for (const other of this.#store.find('services', 'volume', name))
        this.#results.delete(other.id)
    }
  }

  /**
   * A node's state matters to the services that have tasks on it, and to those whose counts
   * depend on the nodes. Its existence and name matter to any service that has left data there.
   */
  #onNodeChange({ id, before, after }: Extract<Change, { table: 'nodes' }>): void {
    if (before?.description.hostname !== after?.description.hostname) this.#results.clear()
    if (this.#results.size === 0) return
    for (const task of this.#store.find('tasks', 'nodeId', id)) this.#results.delete(task.serviceId)
    for (const { serviceId } of this.#store.find('slotVolumes', 'nodeId', id))
      this.#results.delete(serviceId)
    for (const { service } of this.#results.values()) {
      if (isGlobal(service.spec) || isPerSite(this.#store, service.spec))
        this.#results.delete(service.id)
    }
  }

  #onTaskChange({ id, before, after }: Extract<Change, { table: 'tasks' }>): void {
    this.#results.delete((after ?? before)?.serviceId ?? '')
    if (after?.status.state !== 'running') this.#runningSinceMs.delete(id)
    else if (before?.status.state !== 'running' && after.predecessor !== undefined) {
      this.#runningSinceMs.set(id, this.#clock.monotonicMs())
    }
  }
}
