/** Separates the replicas that are missing because of lost nodes from those with another cause. */
import { byName, nameList } from '../../base/wording.ts'
import { countsAsRunning } from '../../control/commands/commands.ts'
import { isUsable } from '../../control/model/node-condition.ts'
import { isGlobal } from '../../control/model/service-mode.ts'
import { byAge, isUnassigned, shouldRun } from '../../control/model/task-state.ts'
import { siteCensus } from '../../control/state/site-state.ts'
import { allowsNode } from '../../control/volumes/partners.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { shownTasks, type TaskFilter } from '../../store/specs/standby.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'
import { serviceHealth } from './service-problems.ts'
import { siteTitle } from './site-summaries.ts'
import { serviceFacts, slotOf, suspectTaskFacts } from './store-facts.ts'
import type { TracedProblem } from './traced-problems.ts'

export interface ShortfallSources {
  readonly store: StoreView
  readonly shown: TaskFilter
  readonly nowMs: number
}

type Slot = readonly Task[]

export function isShortfall({ Kind }: Problem): boolean {
  return Kind === 'replicas-missing' || Kind === 'task-problem'
}

/** The tasks of a service that has a problem for which {@link isShortfall} holds. */
export class Shortfall {
  readonly #sources: ShortfallSources
  readonly #service: Service
  readonly #problem: Problem
  readonly #slots: readonly Slot[]
  readonly #idle: readonly Slot[]
  /** The nodes that meet the service's constraints, and are not drained. */
  readonly #allowed: readonly Node[]
  readonly #awaitedSites: ReadonlySet<string> | undefined

  constructor(sources: ShortfallSources, service: Service, problem: Problem) {
    const { store, shown } = sources
    this.#sources = sources
    this.#service = service
    this.#problem = problem
    const tasks = shownTasks(store.find('tasks', 'serviceId', service.id), shown).toSorted(byAge)
    this.#slots = [...Map.groupBy(tasks, slotOf).values()]
    this.#idle = this.#slots.filter((slot) => !slot.some((task) => countsAsRunning(store, task)))
    this.#allowed = store
      .list('nodes')
      .filter(({ id, spec }) => spec.Availability !== 'drain' && allowsNode(store, service, id))
    const census = siteCensus(store, service)
    this.#awaitedSites = census && new Set(census.awaited)
  }

  /** Returns a problem for each slot that `lost` explains, and the problems of the other slots. */
  split(lost: ReadonlySet<string>): { explained: TracedProblem[]; others: Problem[] } {
    const found = this.#idle.map((slot) => ({ slot, dependsOn: this.#causeOf(slot, lost) }))
    const causes = this.#isDownEverywhere() ? [] : found.filter((one) => one.dependsOn.length > 0)
    const slots = new Set(causes.map(({ slot }) => slot))
    const others = slots.size === 0 ? [this.#problem] : this.#examineWithout(slots)
    const { Kind, SubjectID, Subject, State } = this.#problem
    const Advice = `skein service ps --no-trunc ${Subject}`
    const Reason = 'a task is waiting for a node that is down'
    return {
      explained: causes.map(({ dependsOn }) => {
        return { Kind, SubjectID, Subject, State, Reason, Advice, dependsOn }
      }),
      others: others.map((problem) => this.#withSites(problem, slots)),
    }
  }

  /** The desired count of a service with replicas per site leaves out the unavailable sites. */
  #isAwaited(slot: Slot): boolean {
    const site = slot.at(-1)?.site
    return site === undefined || this.#awaitedSites?.has(site) !== false
  }

  /** Whether no replica runs, although the service is not confined to one site. */
  #isDownEverywhere(): boolean {
    if (this.#problem.Kind !== 'replicas-missing') return false
    return this.#idle.length === this.#slots.length && new Set(this.#allowed.map(siteOf)).size > 1
  }

  /** Returns the lost nodes that keep the slot from running, unless it has another obstacle. */
  #causeOf(slot: Slot, lost: ReadonlySet<string>): string[] {
    const wanted = slot.filter((task) => shouldRun(task) && !isTerminal(task.status.state))
    const successors = wanted.filter((task) => !isUnassigned(task) && !lost.has(task.nodeId))
    if (wanted.length === 0 || successors.some(({ status }) => status.err !== undefined)) return []
    const last = slot.findLast((task) => !isUnassigned(task) && !successors.includes(task))
    if (last !== undefined && lost.has(last.nodeId) && wasCutOff(last))
      return this.#allowed.some(({ id }) => id === last.nodeId) ? [last.nodeId] : []
    const site = wanted.at(-1)?.site
    const candidates = this.#allowed.filter((node) => site === undefined || siteOf(node) === site)
    if (successors.length > 0 || candidates.some((node) => isUsable(node) && !lost.has(node.id)))
      return []
    return candidates.map(({ id }) => id).filter((id) => lost.has(id))
  }

  #examineWithout(excluded: ReadonlySet<Slot>): Problem[] {
    const { store, nowMs } = this.#sources
    const isNodeDown = (id = ''): boolean => store.get('nodes', id)?.status.state === 'down'
    const tasks = this.#slots.filter((slot) => !excluded.has(slot) && this.#isAwaited(slot)).flat()
    const facts = serviceFacts(store, this.#service, tasks)
    const { RunningTasks = 0, DesiredTasks = 0 } = facts.ServiceStatus ?? {}
    // A global service already wants no task on a node that is down.
    const excused = [...excluded]
      .filter((slot) => this.#isAwaited(slot))
      .filter(([task]) => !isGlobal(this.#service.spec) || !isNodeDown(task?.nodeId))
    const ServiceStatus = { RunningTasks, DesiredTasks: DesiredTasks - excused.length }
    // A crash loop would have been reported instead, so every running task counts as stable.
    const state = {
      tasks: suspectTaskFacts(store, tasks, () => Infinity, nowMs),
      isNodeDown,
      nowMs,
    }
    return serviceHealth({ ...facts, ServiceStatus }, state)
      .problems.filter(isShortfall)
      .map((problem) => ({ ...problem, State: this.#problem.State }))
  }

  /** Names the sites that lack replicas of their own. */
  #withSites(problem: Problem, excluded: ReadonlySet<Slot>): Problem {
    if (problem.Kind !== 'replicas-missing') return problem
    const latest = this.#idle.flatMap((slot) =>
      excluded.has(slot) || !this.#isAwaited(slot) ? [] : slot.slice(-1),
    )
    const sites = latest.flatMap((task) =>
      task.desiredState === 'remove' ? [] : (task.site ?? []),
    )
    const names = [...new Set(sites)].toSorted(byName)
    const [Site] = names
    if (Site === undefined) return problem
    const noun = names.length === 1 ? 'site' : 'sites'
    const where = `missing at ${noun} ${nameList(names.map(siteTitle))}`
    const Reason = problem.Reason === '' ? where : `${where}: ${problem.Reason}`
    return { ...problem, Reason, ...(names.length === 1 && { Site }) }
  }
}

/** Whether the task had not ended when its node was lost. */
function wasCutOff({ status: { state } }: Task): boolean {
  return !isTerminal(state) || state === 'orphaned'
}
