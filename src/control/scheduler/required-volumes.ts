/**
 * Places the tasks that mount a Compose file's external volumes. Such a volume exists before its
 * service, and no node creates it. Nodes report it once a service requires it.
 */
import { nameList } from '../../base/wording.ts'
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import { isGone } from '../model/node-condition.ts'
import type { Plan } from '../plan/plan.ts'
import { nodesAt } from '../model/site-slots.ts'
import { shouldRun } from '../model/task-state.ts'
import { reportOf } from '../volumes/claims.ts'
import { homeAt, type Home } from './home.ts'
import { hasOneSlot, partnersOf } from '../volumes/partners.ts'
import { locationOn } from '../volumes/reported-volumes.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { locationOf } from '../volumes/volume-records.ts'

/** A report wakes only the services with one slot, so the tasks of the others check this often. */
const RECHECK_MS = 3_000

/** Returns a node that has the volumes which the task and its partners require, if any. */
export function requiredHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const { store } = plan
  const partners = partnersOf(plan, service.spec, locationOf(plan, task).volumes, task.site)
  const specs = [task.spec, ...partners.map((partner) => partner.service.spec.TaskTemplate)]
  const names = [...new Set(specs.flatMap((spec) => requiredVolumes(store, spec)))]
  if (names.length === 0) return undefined
  const nodes = nodesAt(plan, task.site).filter(({ id }) => !isGone(store, id))
  const holds = (nodeId: string, name: string): boolean => {
    const report = reportOf(store, nodeId, name)
    return report !== undefined && !isUnchangedCopy(report)
  }
  const replicasOn = (nodeId: string): number =>
    plan.tasksOfNode(nodeId).filter((t) => t.serviceId === service.id && shouldRun(t)).length
  const homes = nodes
    .filter(({ id }) => names.every((name) => holds(id, name)))
    .map(({ id }) => homeAt(plan, service, task, locationOn(store, id, names)))
    .toSorted((a, b) => replicasOn(a.nodeId) - replicasOn(b.nodeId))
  const home = homes.find(({ obstacle }) => obstacle === undefined) ?? homes[0]
  const retry = hasOneSlot(service.spec) ? {} : { retryAtMs: plan.context.nowMs + RECHECK_MS }
  if (home !== undefined) return { ...home, ...retry }
  const silent = nodes.filter(({ status }) => status.state !== 'ready')
  const hostnames = silent.map(({ description }) => description.hostname).toSorted()
  const reason =
    `waiting for a node that has the external ${formatVolumes(names)}` +
    (silent.length === 0 ? '' : `; no answer from ${nameList(hostnames, 10)}`)
  const nowhere = { nodeId: '', hostname: 'one of the nodes', volumes: names }
  return { ...nowhere, obstacle: reason, reason, ...retry }
}
