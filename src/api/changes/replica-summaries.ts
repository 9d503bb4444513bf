/**
 * Keeps the summaries of one replica up to date. A commit only marks the summaries that it may have
 * affected, and `refresh` rebuilds those, so a burst of commits costs one rebuild.
 */
import { isDeepStrictEqual } from 'node:util'
import { isGlobal } from '../../control/model/service-mode.ts'
import type { Tables } from '../../store/tables.ts'
import type { Change, StoreView } from '../../store/view.ts'
import type { SwarmControl } from '../../cluster/interfaces.ts'
import type { NodeSummary, ServiceSummary, TaskSummary } from './change-json.ts'
import { nodeSummary, serviceSummary, taskSummary } from './summaries.ts'
import type { Contact } from '../nodes/lost-contact.ts'
import { wantsStandby, type TaskFilter } from '../../store/specs/standby.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'

export const SUMMARY_TABLES = ['nodes', 'services', 'tasks'] as const

type SummaryTableName = (typeof SUMMARY_TABLES)[number]

/** The IDs of summaries that were created, changed or removed. */
export type ChangedIds = Readonly<Record<SummaryTableName, ReadonlySet<string>>>

class SummaryTable<Name extends SummaryTableName, Summary> {
  readonly #store: StoreView
  readonly #name: Name
  readonly #summarise: (object: Tables[Name]) => Summary | undefined
  readonly #summaries = new Map<string, Summary>()
  readonly #stale = new Set<string>()

  constructor(
    store: StoreView,
    name: Name,
    summarise: (object: Tables[Name]) => Summary | undefined,
  ) {
    this.#store = store
    this.#name = name
    this.#summarise = summarise
    for (const { id } of store.list(name)) this.mark(id)
    this.refresh()
  }

  get byId(): ReadonlyMap<string, Summary> {
    return this.#summaries
  }

  mark(id: string): void {
    this.#stale.add(id)
  }

  markAll(): void {
    for (const id of this.#summaries.keys()) this.#stale.add(id)
  }

  /** Rebuilds the marked summaries, and returns the IDs of those that turned out to differ. */
  refresh(): ReadonlySet<string> {
    const changed = new Set<string>()
    for (const id of this.#stale) {
      const object = this.#store.get(this.#name, id)
      const summary = object && this.#summarise(object)
      if (isDeepStrictEqual(summary, this.#summaries.get(id))) continue
      if (summary === undefined) this.#summaries.delete(id)
      else this.#summaries.set(id, summary)
      changed.add(id)
    }
    this.#stale.clear()
    return changed
  }
}

export class ReplicaSummaries {
  readonly store: StoreView
  readonly nodes: SummaryTable<'nodes', NodeSummary>
  readonly services: SummaryTable<'services', ServiceSummary>
  readonly tasks: SummaryTable<'tasks', TaskSummary>

  constructor(
    store: StoreView,
    swarm: Contact & Pick<SwarmControl, 'leaderId' | 'linkState'>,
    shown: TaskFilter,
  ) {
    this.store = store
    this.nodes = new SummaryTable(store, 'nodes', (node) => nodeSummary(node, swarm))
    this.services = new SummaryTable(store, 'services', (service) =>
      serviceSummary(service, store, swarm, shown),
    )
    this.tasks = new SummaryTable(store, 'tasks', (stored) => {
      const task = shown(stored)
      return task && { ...taskSummary(task, store), ID: stored.id }
    })
  }

  /** Marks the services with standbys, because a takeover can happen without a commit. */
  markPairs(): void {
    for (const { id, spec } of this.store.list('services')) {
      if (!wantsStandby(spec.Labels)) continue
      this.services.mark(id)
      for (const task of this.store.find('tasks', 'serviceId', id)) this.tasks.mark(task.id)
    }
  }

  onChange(change: Change): void {
    switch (change.table) {
      case 'tasks':
        return this.#onTaskChange(change)
      case 'services':
        return this.#onServiceChange(change)
      case 'nodes':
        return this.#onNodeChange(change.id)
      case 'cluster':
        // The swarm's format affects which nodes a global service can run on.
        return this.#markNodeDependents()
      default:
        return undefined
    }
  }

  refresh(): ChangedIds {
    const nodes = this.nodes.refresh()
    // Losing contact with a node changes the counts of services without a commit.
    for (const id of nodes) {
      for (const task of this.store.find('tasks', 'nodeId', id)) this.services.mark(task.serviceId)
    }
    return { nodes, services: this.services.refresh(), tasks: this.tasks.refresh() }
  }

  #onTaskChange({ id, before, after }: Extract<Change, { table: 'tasks' }>): void {
    this.tasks.mark(id)
    this.services.mark((after ?? before)?.serviceId ?? '')
  }

  #onServiceChange({ id, before, after }: Extract<Change, { table: 'services' }>): void {
    this.services.mark(id)
    const isSameSpec = before?.specVersion === after?.specVersion
    if (isSameSpec && isDeepStrictEqual(before?.endpoint, after?.endpoint)) return
    for (const task of this.store.find('tasks', 'serviceId', id)) this.tasks.mark(task.id)
  }

  /** A node decides whether its tasks count as running, and whether they meet new constraints. */
  #onNodeChange(id: string): void {
    this.nodes.mark(id)
    this.#markNodeDependents()
    for (const task of this.store.find('tasks', 'nodeId', id)) {
      this.tasks.mark(task.id)
      this.services.mark(task.serviceId)
    }
  }

  /** Marks the services whose desired count depends on the nodes. */
  #markNodeDependents(): void {
    for (const { id, spec } of this.store.list('services')) {
      if (isGlobal(spec) || isPerSite(this.store, spec)) this.services.mark(id)
    }
  }
}
