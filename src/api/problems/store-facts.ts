/** Builds facts from the store. This is far cheaper than building the API's JSON. */
import { serviceCounts } from '../../control/commands/commands.ts'
import { isJob, iterationOf } from '../../control/model/service-mode.ts'
import { taskWait } from '../../control/slot/reason.ts'
import { serviceState } from '../../control/state/service-state.ts'
import { siteCensus } from '../../control/state/site-state.ts'
import { startNotice } from '../../control/volumes/volume-notices.ts'
import { isStillManager, type Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { lockedText } from '../../http/status.ts'
import { nodeStatusJson } from '../nodes/node-json.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmControl, SwarmContext } from '../../cluster/interfaces.ts'
import { rebalanceJson } from '../services/rebalance-json.ts'
import { scheduleJson } from '../services/schedule-json.ts'
import { holdJson } from '../services/service-json.ts'
import { reportedDesiredState } from '../services/task-json.ts'
import type { LocalFacts, NodeFacts, ServiceFacts, TaskFacts } from './facts.ts'
import { describeFeatures } from '../feature.ts'

type Swarm = Pick<SwarmControl, 'status' | 'leaderId' | 'freshness' | 'reachability' | 'linkState'>

/** The part of the API's components from which problems are derived. */
export interface ProblemSources extends Pick<
  ApiComponents,
  'features' | 'describe' | 'clock' | 'pullPolicy'
> {
  readonly swarm: Swarm
  readonly images?: Pick<ApiComponents['images'], 'fetches'>
  context(): Pick<SwarmContext, 'store' | 'failingLoops' | 'clocks'> | undefined
}

export function localFacts(components: ProblemSources): LocalFacts {
  const { state, nodeId, error, remoteManagers, unlockObstacle } = components.swarm.status()
  const { hostname, isLowOnDisk, isDiskFull } = components.describe()
  // The reported condition lasts longer than the current one, because of its hysteresis.
  const reported = components.context()?.store.get('nodes', nodeId)?.description
  return {
    Name: hostname,
    Swarm: {
      NodeID: nodeId,
      LocalNodeState: state,
      Error: state === 'locked' ? lockedText(unlockObstacle) : error,
      RemoteManagers: remoteManagers.map(({ address }) => ({ Addr: address })),
    },
    isDiskFull: isDiskFull === true,
    isLowOnDisk: isLowOnDisk === true || reported?.isLowOnDisk === true,
    identityProblem: describeFeatures(components.features).identityProblem,
  }
}

export function nodeFacts(node: Node, swarm: Swarm): NodeFacts {
  const link = swarm.linkState?.(node.id)
  return {
    ID: node.id,
    UpdatedAt: node.meta.updatedAt,
    Spec: node.spec,
    Description: { Hostname: node.description.hostname },
    Status: nodeStatusJson(node, link),
    duplicateAddresses: link?.duplicateAddresses,
    ManagerStatus: isStillManager(node)
      ? { Leader: swarm.leaderId() === node.id, Reachability: swarm.reachability(node.id) }
      : undefined,
    isDiskFull: node.description.isDiskFull === true,
    isLowOnDisk: node.description.isLowOnDisk === true,
    unlockProblem: node.description.unlockProblem,
    identityProblem: node.description.identityProblem,
  }
}

export function serviceFacts(
  store: StoreView,
  service: Service,
  tasks?: readonly Task[],
): ServiceFacts {
  const { runningTasks, desiredTasks, completedTasks } = serviceCounts(store, service, tasks)
  const census = isJob(service.spec) ? siteCensus(store, service) : undefined
  const { updateStatus: update } = service
  return {
    ID: service.id,
    UpdatedAt: service.meta.updatedAt,
    Spec: service.spec,
    Endpoint: { Ports: service.endpoint?.ports ?? [] },
    ServiceStatus: { RunningTasks: runningTasks, DesiredTasks: desiredTasks },
    UpdateStatus: update && {
      State: update.state,
      Message: update.message,
      StartedAt: update.startedAt,
    },
    JobStatus: isJob(service.spec) ? { JobIteration: { Index: iterationOf(service) } } : undefined,
    SkeinHold: holdJson(service),
    SkeinRebalance: rebalanceJson(service),
    SkeinSchedule: scheduleJson(service),
    state: () => serviceState(store, service, undefined, tasks),
    wasRolledBack: wasRolledBack(service),
    hasFailedLate: update?.isLate === true,
    siteRun: census && { completed: completedTasks, total: census.total },
  }
}

/**
 * Manual and automatic rollbacks end with the same status. However, a manual rollback sets
 * `updatedFrom` to the version that it replaces or keeps, and an automatic one does not.
 */
function wasRolledBack(service: Service): boolean {
  const { updateStatus, updatedFrom, specVersion, previousSpecVersion } = service
  if (updateStatus?.state.startsWith('rollback_') !== true || updatedFrom === undefined)
    return false
  return updatedFrom !== previousSpecVersion && updatedFrom !== specVersion
}

/** Describes the tasks of the slots that have or had a problem. */
export function suspectTaskFacts(
  store: StoreView,
  tasks: readonly Task[],
  uptimeMs: (task: Task) => number | undefined,
  nowMs: number,
): TaskFacts[] {
  const suspects = new Set(tasks.filter((task) => isSuspect(store, task)).map(slotOf))
  if (suspects.size === 0) return []
  return tasks
    .filter((task) => suspects.has(slotOf(task)))
    .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion || a.attempt - b.attempt)
    .map((task, position) => {
      const wait = taskWait(store, task, nowMs)
      const SkeinWait = wait && { Rule: wait.rule, Reason: wait.reason }
      return { ...taskFacts(store, task), position, uptimeMs: uptimeMs(task), SkeinWait }
    })
}

export function slotOf({ slot, nodeId }: Task): number | string {
  return slot > 0 ? slot : nodeId
}

function isSuspect(store: StoreView, task: Task): boolean {
  const { state, err } = task.status
  if (state === 'shutdown') return false
  const isFine = state === 'running' || (state === 'complete' && task.jobIteration !== undefined)
  return !isFine || err !== undefined || startNotice(store, task) !== undefined
}

function taskFacts(store: StoreView, task: Task): TaskFacts {
  const { status, jobIteration } = task
  const move = startNotice(store, task)
  const errors = [status.err, move?.message].filter((text) => text !== undefined)
  return {
    ID: task.id,
    CreatedAt: task.meta.createdAt,
    Spec: task.spec,
    ServiceID: task.serviceId,
    Slot: task.slot > 0 ? task.slot : undefined,
    NodeID: task.nodeId,
    DesiredState: reportedDesiredState(task),
    JobIteration: jobIteration === undefined ? undefined : { Index: jobIteration },
    SkeinVolumeMove: move && { Message: move.message, NodeID: move.nodeId },
    volumeRemovals: move?.removals,
    Status: {
      Timestamp: status.timestamp,
      State: status.state,
      Message: status.message,
      Err: errors.length === 0 ? undefined : errors.join('; '),
      ContainerStatus: status.container,
    },
    specVersion: task.specVersion,
    site: task.site,
    restarts: task.attempt - (task.interruptions ?? 0),
  }
}
