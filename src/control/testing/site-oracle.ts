/**
 * Checks that slots and data stay at their sites. It judges data by the writes on the fake disks,
 * and never by the records on which the swarm relies.
 */
import { ok } from 'node:assert'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isPlaced, isUnassigned } from '../model/task-state.ts'
import type { FakeDisks } from './fake-disks.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** Makes `swarm` throw as soon as an invariant is violated. */
export function watchSites(swarm: FakeSwarm, disks: FakeDisks): void {
  const { store } = swarm
  const violations: string[] = []
  const [slotSites, taskSites] = [new Map<string, string>(), new Map<string, string>()]
  /** The tasks that got a site while they ran elsewhere, and so have never served it. */
  const strays = new Set<string>()
  /** A plan in flight is valid if it was made just before a node's site changed. */
  const overtaken = new Set<string>()
  const planKey = (nodeId: string, site: string | undefined): string =>
    `${swarm.controlTransactions} ${nodeId} ${site}`
  const onTask = (before: Task | undefined, task: Task): void => {
    const { site, nodeId } = task
    // A task whose service lost the label before it had a node has never run at its site.
    if (site === undefined && isPlaced(before, task)) taskSites.delete(task.id)
    if (site === undefined) return
    const slot = `${task.serviceId}.${task.slot}`
    if ((slotSites.get(slot) ?? site) !== site) violations.push(`slot ${slot} has changed sites`)
    slotSites.set(slot, site)
    const isAtSite = siteOf(store.get('nodes', nodeId)) === site
    if (!isAtSite && ranWithoutSite(before)) strays.add(task.id)
    if (!strays.has(task.id)) taskSites.set(task.id, site)
    if (isChosen(before, task) && !isAtSite && !overtaken.has(planKey(nodeId, site)))
      violations.push(`slot ${slot} of site ${site} was assigned to ${nodeId}`)
  }
  store.onCommit((commit) => {
    for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
      if (table === 'tasks' && after !== undefined) onTask(before, after)
      if (table === 'nodes' && before !== undefined && swarm.isProposing)
        overtaken.add(planKey(before.id, siteOf(before)))
    }
  })
  swarm.afterEachStep.push(() => {
    ok(violations.length === 0, violations.join('; '))
    for (const [path, { writes }] of disks.volumes) {
      const sites = new Set([...writes.keys()].flatMap((id) => taskSites.get(id) ?? []))
      ok(sites.size < 2, `${path} has the writes of sites ${[...sites].join(' and ')}`)
    }
  })
}

function ranWithoutSite(task: Task | undefined): boolean {
  return task !== undefined && task.site === undefined && !isUnassigned(task)
}

function isChosen(before: Task | undefined, task: Task): boolean {
  // A node restarts its task in place, even if it has been relabelled a moment ago.
  const isRestart = task.restartDelay !== undefined
  // After a takeover, the former primary's node gets the standby, wherever it is by now.
  const isDeposed = (task.standby?.turn ?? 0) > 0
  return isPlaced(before, task) && !isRestart && !isDeposed
}
