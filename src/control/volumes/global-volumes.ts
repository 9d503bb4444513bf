/**
 * Checks the data of global services. Their tasks never change nodes, so they need no records: a
 * task expects the volumes on which the node's earlier tasks have started. An operator accepts
 * other data by erasing those versions from the task history.
 */
import type { SwarmError } from '../../base/errors.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import { includes, type VolumeVersion } from '../../store/specs/volume-version.ts'
import type { Service } from '../../store/tables/services.ts'
import {
  isTerminal,
  missingVolumesOf,
  startedVolumesOf,
  type Task,
} from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceError } from '../model/messages.ts'
import { byAge } from '../model/task-state.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { reportOf } from './claims.ts'
import { heldTask, type VolumeTrouble } from './data-conflicts.ts'
import { hostnameOf, nodeReference } from './move-text.ts'

/** Returns the version of the volume without which the task must wait, if there is one. */
export function globalClaim(store: StoreView, task: Task, name: string): VolumeVersion | undefined {
  const spec = store.get('services', task.serviceId)?.spec
  const waitsForVolumes = store.cluster()?.spec.WaitForVolumes
  if (!spec || dataPolicy(spec, { waitsForVolumes }).onLoss === 'copy-or-empty') return undefined
  return store
    .find('tasks', 'nodeId', task.nodeId)
    .filter(({ serviceId }) => serviceId === task.serviceId)
    .toSorted(byAge)
    .flatMap((other) => startedVolumesOf(other) ?? [])
    .findLast((volume) => volume.name === name)?.version
}

/** Returns the service's tasks on each node, oldest first. */
function histories(store: StoreView, { id }: Service): Task[][] {
  const tasks = store.find('tasks', 'serviceId', id).filter(({ slot }) => slot === 0)
  return [...Map.groupBy(tasks.toSorted(byAge), ({ nodeId }) => nodeId).values()]
}

/** Returns the names under which the node's last task has found other data than an earlier one. */
function lostVolumes(history: readonly Task[]): string[] {
  const all = history.flatMap((task) => startedVolumesOf(task) ?? [])
  return [...Map.groupBy(all, ({ name }) => name)].flatMap(([name, uses]) => {
    const last = uses.at(-1)?.version
    return last && uses.some(({ version }) => !includes(last, version)) ? name : []
  })
}

export function globalWaits(store: StoreView, service: Service): VolumeTrouble[] {
  return histories(store, service).flatMap((history) => {
    const held = heldTask(store, history)
    if (held === undefined) return []
    const command = `skein service accept-volumes --node ${nodeReference(store, held.nodeId)}`
    const advice =
      'bring back the disk or restore the volume; to continue with what the node has, even if ' +
      `that is nothing: ${command} ${service.spec.Name}`
    return { reason: held.status.err ?? 'waiting for its data', advice }
  })
}

export function globalLosses(store: StoreView, service: Service): VolumeTrouble[] {
  return histories(store, service).flatMap((history) => {
    const names = lostVolumes(history)
    if (names.length === 0) return []
    const node = `node ${hostnameOf(store, history[0]?.nodeId ?? '')}`
    return {
      reason: `started on empty or older data after the loss of ${formatVolumes(names)} on ${node}`,
      advice: `to accept: skein service accept-volumes ${service.spec.Name}`,
    }
  })
}

/** Returns the next batch of actions that clear the notices of {@link globalLosses}. */
export function acceptGlobalLosses(store: StoreView, service: Service): Action[] {
  return histories(store, service)
    .filter((history) => lostVolumes(history).length > 0)
    .flatMap((history) => forget(history.filter(startedVolumesOf).slice(0, -1)))
    .slice(0, TRANSACTION_ACTIONS_MAX)
}

/**
 * Returns the actions that let the waiting task on a node start on what is there, or let all
 * waiting tasks start empty.
 * @throws FAILED_PRECONDITION
 */
export function releaseGlobalTasks(
  store: StoreView,
  service: Service,
  nodeId: string | undefined,
): Action[] {
  const actions = histories(store, service).flatMap((history) => {
    const held = heldTask(store, history)
    if (held === undefined || (nodeId ?? held.nodeId) !== held.nodeId) return []
    const other = missingVolumesOf(held).find((name) => reportOf(store, held.nodeId, name))
    if (nodeId !== undefined || other === undefined) return forget(history)
    const problem = `node ${hostnameOf(store, held.nodeId)} has other data in volume ${other}`
    throw refusal(service, `${problem}; remove that volume, or continue with it by using --node`)
  })
  if (actions.length === 0)
    throw refusal(service, `no task ${nodeId ? 'on that node ' : ''}is waiting for data`)
  if (actions.length <= TRANSACTION_ACTIONS_MAX) return actions
  throw refusal(service, 'too many tasks are waiting; choose their nodes one by one with --node')
}

function forget(tasks: readonly Task[]): Action[] {
  return tasks
    .filter((task) => isTerminal(task.status.state) && startedVolumesOf(task))
    .map(({ meta, status: { volumes: _volumes, ...status }, ...task }) => {
      return { type: 'update', table: 'tasks', object: { ...task, status }, version: meta.version }
    })
}

export function refusal({ spec }: Service, problem: string): SwarmError {
  return serviceError(spec, problem, 'FAILED_PRECONDITION')
}
