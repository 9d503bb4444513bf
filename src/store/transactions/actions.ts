/**
 * The effect of each transaction action. These functions only depend on the staging area, so the
 * same actions on the same objects have the same effect on every replica. Their error messages are
 * stored in snapshots, so they are part of the format.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { LOCAL_REPOSITORIES_MAX } from '../tables/local-repositories.ts'
import { compareTaskStates, isTerminal, type Task, type TaskStatus } from '../tables/tasks.ts'
import { assertNotAttached, attachContainer, detachNode } from './attach-container.ts'
import { featuresAt } from '../features.ts'
import { FIRST_FORMAT } from '../format.ts'
import { exposeSecret, recordExposure, startExposures } from './record-exposure.ts'
import { sealClearText } from './seal-clear-text.ts'
import { withReplicas } from '../specs/replicas.ts'
import { buildSuccessor, successorTaskId } from '../specs/restart-policy.ts'
import type { Staging } from './staging.ts'
import type {
  Action,
  DesireTaskAction,
  ObserveBackupAction,
  ObserveCopyAction,
  ObserveNodeAction,
  ObserveTaskAction,
  RaiseFormatAction,
  RecordRepositoriesAction,
  ReloadTaskAction,
  RestartTaskAction,
  ScaleServiceAction,
} from './transaction.ts'

type AuditAction = Extract<
  Action,
  { type: 'useTask' | 'useVolume' | 'reportViolation' | 'reportOverride' }
>

/** Whether the action only becomes an audit event. */
function isOnlyAudited(action: Action): action is AuditAction {
  const { type } = action
  return (
    type === 'useTask' ||
    type === 'useVolume' ||
    type === 'reportViolation' ||
    type === 'reportOverride'
  )
}

/** Performs `action`. @throws SwarmError if a rule forbids it */
export function performAction(staging: Staging, action: Action): void {
  if (isOnlyAudited(action)) return
  if (isWrite(action)) writeObject(staging, action)
  else performRule(staging, action)
}

function performRule(staging: Staging, action: Exclude<Action, AuditAction | WriteAction>): void {
  switch (action.type) {
    case 'attachContainer':
      attachContainer(staging, action)
      return
    case 'desireTask':
      desireTask(staging, action)
      return
    case 'reloadTask':
      reloadTask(staging, action)
      return
    case 'observeTask':
      observeTask(staging, action)
      return
    case 'observeNode':
      observeNode(staging, action)
      return
    case 'observeCopy':
      observeCopy(staging, action)
      return
    case 'observeBackup':
      observeBackup(staging, action)
      return
    case 'exposeSecret':
      exposeSecret(staging, action)
      return
    case 'recordRepositories':
      recordRepositories(staging, action)
      return
    case 'restartTask':
      restartTask(staging, action)
      return
    case 'scaleService':
      scaleService(staging, action)
      return
    case 'raiseFormat':
      raiseFormat(staging, action)
      return
    case 'seal':
      sealClearText(staging, action)
      return
    default:
      action satisfies never
  }
}

type WriteAction = Extract<Action, { table: string }>

function isWrite(action: Action): action is WriteAction {
  return action.type === 'create' || action.type === 'update' || action.type === 'remove'
}

function writeObject(staging: Staging, action: WriteAction): void {
  recordExposure(staging, action)
  if (action.type === 'remove') {
    staging.remove(action.table, action.id, action.version)
    if (action.table === 'nodes') detachNode(staging, action.id)
    return
  }
  if (action.table === 'tasks') assertNotAttached(staging, action.object)
  if (action.type === 'create') staging.create(action.table, action.object)
  else staging.update(action.table, action.object, action.version)
}

function desireTask(staging: Staging, action: DesireTaskAction): void {
  const task = staging.get('tasks', action.id)
  if (task === undefined) return
  if (compareTaskStates(action.desiredState, task.desiredState) <= 0) return
  staging.write('tasks', { ...task, desiredState: action.desiredState }, task.meta)
}

function reloadTask(staging: Staging, { id, configs, reload }: ReloadTaskAction): void {
  const task = staging.get('tasks', id)
  if (task === undefined || task.specVersion >= reload.specVersion) return
  const ContainerSpec = { ...task.spec.ContainerSpec, Configs: configs }
  const spec = { ...task.spec, ContainerSpec }
  staging.write('tasks', { ...task, spec, specVersion: reload.specVersion, reload }, task.meta)
}

function scaleService(staging: Staging, { id, specVersion, decision }: ScaleServiceAction): void {
  const service = staging.expect('services', id)
  const replicas = service.spec.Mode?.Replicated?.Replicas ?? 1
  if (service.specVersion !== specVersion || replicas !== decision.from) {
    throw new SwarmError('OUT_OF_SEQUENCE', `services ${id}: update out of sequence`)
  }
  staging.rewrite('services', { ...service, spec: withReplicas(service.spec, decision.to) })
}

function observeTask(staging: Staging, action: ObserveTaskAction): void {
  const task = staging.get('tasks', action.id)
  if (task === undefined) return
  assertAssignedTo(task, action.nodeId)
  assertReportableState(action.status)
  if (!isNewerStatus(task.status, action.status)) return
  staging.write('tasks', { ...task, status: action.status }, task.meta)
}

function observeNode(staging: Staging, action: ObserveNodeAction): void {
  const node = staging.expect('nodes', action.id)
  const { description, addresses, advertiseHost } = action
  const reported = { description, addresses, advertiseHost }
  const stored = {
    description: node.description,
    addresses: node.addresses,
    advertiseHost: node.advertiseHost,
  }
  if (isDeepStrictEqual(reported, stored)) return
  staging.write('nodes', { ...node, ...reported }, node.meta)
}

function observeCopy(staging: Staging, { id, nodeId, state, message }: ObserveCopyAction): void {
  const copy = staging.get('imageCopies', id)
  if (copy === undefined || (copy.state === state && copy.message === message)) return
  if (copy.nodeId !== nodeId) {
    throw new SwarmError('PERMISSION_DENIED', `image copy ${id}: is not that of node ${nodeId}`)
  }
  staging.write('imageCopies', { ...copy, state, message }, copy.meta)
}

function observeBackup(staging: Staging, { id, nodeId, status }: ObserveBackupAction): void {
  const backup = staging.get('backups', id)
  if (backup?.nodeId !== nodeId || isDeepStrictEqual(backup.status, status)) return
  staging.write('backups', { ...backup, status }, backup.meta)
}

function recordRepositories(staging: Staging, { ids }: RecordRepositoriesAction): void {
  const capacity = Math.max(0, LOCAL_REPOSITORIES_MAX - staging.count('localRepositories'))
  const missing = [...new Set(ids)].filter(
    (id) => staging.get('localRepositories', id) === undefined,
  )
  for (const id of missing.slice(0, capacity)) staging.create('localRepositories', { id })
}

function restartTask(staging: Staging, action: RestartTaskAction): void {
  const task = staging.get('tasks', action.predecessor)
  const successorId = successorTaskId(action.predecessor)
  if (task === undefined) {
    throw new SwarmError('FAILED_PRECONDITION', `task ${action.predecessor}: it is gone`)
  }
  assertAssignedTo(task, action.nodeId)
  assertReportableState(action.successorStatus)
  if (!isTerminal(action.status.state)) {
    throw new SwarmError('INVALID_ARGUMENT', `task ${task.id}: it has not ended`)
  }
  if (staging.get('tasks', successorId) !== undefined) return
  if (compareTaskStates(task.desiredState, 'running') > 0) {
    throw new SwarmError('FAILED_PRECONDITION', `task ${task.id}: it is no longer wanted`)
  }
  if (staging.get('services', task.serviceId) === undefined) {
    throw new SwarmError('FAILED_PRECONDITION', `task ${task.id}: its service is gone`)
  }
  const status = isNewerStatus(task.status, action.status) ? action.status : task.status
  staging.write('tasks', { ...task, status, desiredState: 'shutdown' }, task.meta)
  const { format } = staging.stamp
  staging.create(
    'tasks',
    buildSuccessor({ ...task, status }, action.successorStatus, featuresAt(format)),
  )
}

function raiseFormat(staging: Staging, { cluster: id, format }: RaiseFormatAction): void {
  if (format !== staging.stamp.format) {
    throw new SwarmError('INVALID_ARGUMENT', `format ${format}: is not that of its entry`)
  }
  const cluster = staging.expect('cluster', id)
  if (format <= (cluster.format ?? FIRST_FORMAT)) return
  const { raisedVersion = staging.stamp.index } = cluster
  staging.write('cluster', { ...cluster, format, raisedVersion }, cluster.meta)
  const before = featuresAt(cluster.format ?? FIRST_FORMAT)
  if (featuresAt(format).exposures && !before.exposures) startExposures(staging)
}

/** Whether `next` is a later state than `stored`, or the same state with different details. */
function isNewerStatus(stored: TaskStatus, next: TaskStatus): boolean {
  const order = compareTaskStates(next.state, stored.state)
  if (order !== 0) return order > 0
  return !isDeepStrictEqual({ ...stored, timestamp: '' }, { ...next, timestamp: '' })
}

function assertAssignedTo(task: Task, nodeId: string): void {
  if (task.nodeId === nodeId) return
  throw new SwarmError('PERMISSION_DENIED', `task ${task.id}: node ${nodeId} does not hold it`)
}

/**
 * A node may only report ACCEPTED or a later state, and may never report its own tasks as orphaned.
 */
function assertReportableState(status: TaskStatus): void {
  if (compareTaskStates(status.state, 'assigned') > 0 && status.state !== 'orphaned') return
  throw new SwarmError('INVALID_ARGUMENT', `task status: a node does not report ${status.state}`)
}
