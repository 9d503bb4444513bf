/**
 * User commands on services and nodes, as pure functions from the store to the actions to propose.
 * Errors use Docker's messages. The behaviour follows SwarmKit's
 * `manager/controlapi/{service,node}.go`.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError, preconditionError } from '../../base/errors.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { AUTOSCALE_LABEL } from '../../store/specs/autoscale-policy.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { FLOATING_LABEL, floatingLabelProblem } from '../../store/specs/floating-label.ts'
import { demotedSpec, nodeLabelProblem } from '../../store/specs/node-labels.ts'
import { REPLICAS_MAX } from '../../store/specs/replicas.ts'
import { IDENTITY_LABEL, socketMountProblem } from '../../store/specs/run-options.ts'
import { invalidLabels, labelProblem } from '../../store/specs/service-labels.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { NodeSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { identityPathProblem } from '../../store/specs/spiffe-id.ts'
import { isWaitingStandby } from '../../store/specs/standby.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { withNetworkIds } from '../allocator/networks.ts'
import { assertPortsFree } from '../allocator/published-ports.ts'
import { isDown } from '../model/node-condition.ts'
import { rollbackSpec, withEffectiveCount } from '../state/autoscaled-count.ts'
import { isEligible } from '../state/eligible-nodes.ts'
import { completedCount } from '../model/job-progress.ts'
import { isJob, jobSize, replicasOf, serviceMode } from '../model/service-mode.ts'
import { contractProblem } from '../model/task-contract.ts'
import { parseConstraints } from '../model/constraints.ts'
import { siteCensus, totalCount } from '../state/site-counts.ts'
import { assertNotOnHold } from '../volumes/restored-volumes.ts'
import { volumeLabelProblem } from '../volumes/volume-labels.ts'
import { autoscaleProblem } from './autoscale-rules.ts'
import { assertKeepsCanaries, assertValidCanaries, updateFields } from './canary-commands.ts'
import { assertSpecSize } from '../model/entry-size.ts'
import { assertValidFileReferences } from './file-references.ts'
import { assertValidHealthcheck } from './healthcheck.ts'
import { initialJobState, jobStateAfterUpdate, scheduleProblem } from './job-commands.ts'
import { assertValidMounts, assertVolumeOptionsUnchanged } from './mounts.ts'
import { portAddressProblem } from './port-addresses.ts'
import { assertValidNetworks } from './service-networks.ts'
import { assertValidSites } from './site-rules.ts'
import { standbyProblem } from '../volumes/standby-rules.ts'
import { assertSwapSupported } from './swap.ts'

/**
 * Creates a service.
 * @throws ALREADY_EXISTS, INVALID_ARGUMENT, UNIMPLEMENTED
 */
export function createService(
  store: StoreView,
  request: Pick<Service, 'id' | 'spec' | 'jobStatus' | 'awaitedVolumes' | 'siteSlots'>,
): Action[] {
  const spec = withEffectiveCount(store, withNetworkIds(store, request.spec))
  assertValidSpec(spec)
  assertValidJob(store, spec)
  assertSpecSize(`service "${spec.Name}"`, spec)
  assertReplicaLimit(spec)
  if (store.find('services', 'name', spec.Name).length > 0) {
    throw new SwarmError(
      'ALREADY_EXISTS',
      `name conflicts with an existing object: service ${spec.Name} already exists`,
    )
  }
  assertValidNetworks(store, spec)
  assertValidFileReferences(store, spec)
  assertValidSites(store, spec)
  assertValidLabels(store, spec)
  assertValidCanaries(spec)
  assertValidMounts(store, spec)
  assertSwapSupported(store, spec)
  assertPortsFree(store, spec)
  const object = { ...request, ...initialJobState(spec), spec, specVersion: 0 }
  return [{ type: 'create', table: 'services', object }]
}

/** A `service update` request. */
interface ServiceUpdate {
  readonly id: string
  /** The version that the caller read. */
  readonly version: number
  readonly spec: ServiceSpec
  /** Rolls back to the previous spec and ignores `spec`. */
  readonly rollback?: boolean
  /** Wall-clock time in RFC 3339 format, for display only. */
  readonly at: string
}

/**
 * Replaces a service's spec. The leader then replaces its tasks according to the update config.
 * @throws NOT_FOUND, OUT_OF_SEQUENCE, INVALID_ARGUMENT, FAILED_PRECONDITION, UNIMPLEMENTED
 */
export function updateService(store: StoreView, request: ServiceUpdate): Action[] {
  const service = expectService(store, request.id)
  assertVersion(service, request.version)
  const spec =
    request.rollback === true
      ? rollbackSpec(store, { current: service.spec, previous: expectPreviousSpec(store, service) })
      : withEffectiveCount(store, withNetworkIds(store, request.spec), service.spec)
  assertNotOnHold(service, spec)
  assertValidSpec(spec)
  assertValidJob(store, spec)
  if (request.rollback !== true) {
    assertSpecSize(`service "${spec.Name}"`, spec, service.spec)
    assertReplicaLimit(spec, service.spec)
  }
  if (spec.Name !== service.spec.Name) {
    throw new SwarmError('UNIMPLEMENTED', 'renaming services is not supported')
  }
  if (serviceMode(spec) !== serviceMode(service.spec)) {
    throw new SwarmError('UNIMPLEMENTED', 'service mode change is not allowed')
  }
  assertValidNetworks(store, spec)
  assertValidFileReferences(store, spec)
  assertValidSites(store, spec, service.spec)
  assertValidLabels(store, spec, service.spec)
  assertValidCanaries(spec, service.spec)
  if (request.rollback !== true) assertValidMounts(store, spec, service.spec)
  assertSwapSupported(store, spec)
  assertVolumeOptionsUnchanged(store, service, spec)
  // The conflict check is skipped if the ports are unchanged. As in SwarmKit, the allocator handles
  // that case.
  if (!isDeepStrictEqual(spec.EndpointSpec, service.spec.EndpointSpec)) {
    assertPortsFree(store, spec, service.id)
  }
  const {
    meta: _meta,
    updateStatus: _updateStatus,
    canary: _canary,
    scheduleStatus: _scheduleStatus,
    // The state machine sets `previousSpec`. Including it here could make a large service exceed
    // the size limit of a transaction.
    previousSpec: _previousSpec,
    ...rest
  } = service
  const rollbackStatus = {
    state: 'rollback_started',
    startedAt: request.at,
    message: 'manually requested rollback',
  } as const
  const object: Draft<Service> = {
    ...rest,
    spec,
    updatedFrom: service.specVersion,
    ...jobStateAfterUpdate(store, service, { spec, at: request.at }),
    ...(request.rollback === true
      ? { updateStatus: rollbackStatus }
      : updateFields(store, service, spec)),
  }
  return [{ type: 'update', table: 'services', object, version: service.meta.version }]
}

/**
 * Changes only the number of replicas.
 * @throws NOT_FOUND, INVALID_ARGUMENT
 */
export function scaleService(
  store: StoreView,
  request: { readonly id: string; readonly replicas: number; readonly at: string },
): Action[] {
  const service = expectService(store, request.id)
  if (serviceMode(service.spec) !== 'replicated') {
    throw new SwarmError('INVALID_ARGUMENT', 'scale can only be used with replicated mode')
  }
  const spec = { ...service.spec, Mode: { Replicated: { Replicas: request.replicas } } }
  const { id, at } = request
  return updateService(store, { id, version: versionOfSpec(service), spec, at })
}

/**
 * Removes a service, which stops its tasks.
 * @throws NOT_FOUND
 */
export function removeService(store: StoreView, id: string): Action[] {
  expectService(store, id)
  return [{ type: 'remove', table: 'services', id }]
}

/**
 * Replaces a node's spec (role, availability, labels).
 * @throws NOT_FOUND, OUT_OF_SEQUENCE, FAILED_PRECONDITION, INVALID_ARGUMENT
 */
export function updateNode(
  store: StoreView,
  request: { readonly id: string; readonly version: number; readonly spec: NodeSpec },
): Action[] {
  const node = expectNode(store, request.id)
  assertVersion(node, request.version)
  assertSpecSize(`node ${node.id}`, request.spec, node.spec)
  const [labels, before] = [request.spec.Labels, node.spec.Labels]
  const keepsAddresses = labels?.[FLOATING_LABEL] === before?.[FLOATING_LABEL]
  const problem =
    nodeLabelProblem(labels, before) ??
    (keepsAddresses ? undefined : floatingLabelProblem(request, store.list('nodes')))
  if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', `node ${node.id}: ${problem}`)
  const isDemotion = node.spec.Role === 'manager' && request.spec.Role === 'worker'
  if (isDemotion && listManagers(store).length === 1) {
    throw preconditionError('attempting to demote the last manager of the swarm')
  }
  const { meta: _meta, ...rest } = node
  const object = { ...rest, spec: isDemotion ? demotedSpec(request.spec) : request.spec }
  return [{ type: 'update', table: 'nodes', object, version: node.meta.version }]
}

/**
 * Replaces the swarm's settings.
 * @throws UNAVAILABLE, OUT_OF_SEQUENCE
 */
export function updateCluster(
  store: StoreView,
  request: { readonly version: number; readonly spec: ClusterSpec },
): Action[] {
  const cluster = store.cluster()
  if (cluster === undefined) {
    throw new SwarmError('UNAVAILABLE', 'cluster: this manager is still catching up; try again')
  }
  if (versionOfSpec(cluster) !== request.version) throw outOfSequence()
  const { meta, ...draft } = cluster
  const object = { ...draft, spec: request.spec }
  return [{ type: 'update', table: 'cluster', object, version: meta.version }]
}

/**
 * Permanently removes a node from the swarm.
 * @throws NOT_FOUND, FAILED_PRECONDITION
 */
export function removeNode(
  store: StoreView,
  request: { readonly id: string; readonly force: boolean },
): Action[] {
  const node = expectNode(store, request.id)
  if (node.spec.Role === 'manager') {
    throw new SwarmError(
      'FAILED_PRECONDITION',
      `node ${node.id} is a cluster manager and is a member of the raft cluster. ` +
        'It must be demoted to worker before removal',
    )
  }
  if (!request.force && node.status.state === 'ready') {
    throw new SwarmError('FAILED_PRECONDITION', `node ${node.id} is not down and can't be removed`)
  }
  return [{ type: 'remove', table: 'nodes', id: node.id }]
}

/** Docker's `ServiceStatus`. */
export interface ServiceCounts {
  readonly runningTasks: number
  readonly desiredTasks: number
  readonly completedTasks: number
}

/** Counts a service's running, desired and completed tasks. */
export function serviceCounts(
  store: StoreView,
  service: Service,
  tasks: readonly Task[] = store.find('tasks', 'serviceId', service.id),
): ServiceCounts {
  return {
    runningTasks: tasks.filter((task) => countsAsRunning(store, task)).length,
    ...(isJob(service.spec) ? jobCounts(store, service, tasks) : desiredCounts(store, service)),
  }
}

export function countsAsRunning(store: StoreView, task: Task): boolean {
  return (
    task.status.state === 'running' &&
    task.desiredState === 'running' &&
    !isWaitingStandby(task) &&
    !isDown(store, task.nodeId)
  )
}

function desiredCounts(
  store: StoreView,
  service: Service,
): Pick<ServiceCounts, 'desiredTasks' | 'completedTasks'> {
  const isGlobal = serviceMode(service.spec) === 'global'
  const desiredTasks = isGlobal ? eligibleCount(store, service) : totalCount(store, service)
  return { desiredTasks, completedTasks: 0 }
}

/**
 * Counts a job's tasks. The desired count is the concurrency of a replicated job, or the number of
 * nodes on which a global job has yet to complete.
 */
function jobCounts(
  store: StoreView,
  service: Service,
  tasks: readonly Task[],
): Pick<ServiceCounts, 'desiredTasks' | 'completedTasks'> {
  const completedTasks = completedCount(service, tasks)
  if (isBetweenRuns(service)) return { desiredTasks: 0, completedTasks }
  if (serviceMode(service.spec) === 'replicated-job') {
    const sites = siteCensus(store, service)?.awaited.length ?? 1
    return { desiredTasks: sites * jobSize(service.spec).concurrent, completedTasks }
  }
  if (service.jobStatus?.restored !== undefined) return { desiredTasks: 0, completedTasks }
  const desiredTasks = Math.max(0, eligibleCount(store, service) - completedTasks)
  return { desiredTasks, completedTasks }
}

function eligibleCount(store: StoreView, service: Service): number {
  return store.list('nodes').filter((node) => isEligible(store, service, node)).length
}

function listManagers(store: StoreView): Node[] {
  return store.list('nodes').filter((node) => node.spec.Role === 'manager')
}

function assertValidSpec(spec: ServiceSpec): void {
  assertValidHealthcheck(spec.TaskTemplate.ContainerSpec.Healthcheck)
  parseConstraints(spec.TaskTemplate.Placement?.Constraints ?? [])
  const replicas = replicasOf(spec)
  if (!Number.isSafeInteger(replicas) || replicas < 0) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `service "${spec.Name}": replicas must be a non-negative integer`,
    )
  }
}

/**
 * Enforces {@link REPLICAS_MAX}. If an older release accepted a higher count in the `stored` spec,
 * that count may be kept or reduced.
 * @throws INVALID_ARGUMENT
 */
function assertReplicaLimit(spec: ServiceSpec, stored?: ServiceSpec): void {
  const count = desiredTaskCount(spec)
  if (count <= REPLICAS_MAX || (stored !== undefined && count <= desiredTaskCount(stored))) return
  const message = `service "${spec.Name}": ${count} replicas exceed the limit of ${REPLICAS_MAX}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function desiredTaskCount(spec: ServiceSpec): number {
  if (spec.Mode?.ReplicatedJob === undefined) return replicasOf(spec)
  const { concurrent, completions } = jobSize(spec)
  return Math.max(concurrent, completions)
}

function assertValidJob(store: StoreView, spec: ServiceSpec): void {
  if (!isJob(spec)) return
  if (!features(store).jobs) {
    const message = `jobs need Skein ${requiredRelease('jobs')} or later on every node`
    throw new SwarmError('UNIMPLEMENTED', `service "${spec.Name}": ${message}`)
  }
  if (spec.UpdateConfig === undefined) return
  const message = 'a job cannot have an update configuration: updating a job runs it again'
  throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${message}`)
}

/** Rejects invalid label values, which would silently select the wrong scheduler or protocol. */
function assertValidLabels(store: StoreView, spec: ServiceSpec, current?: ServiceSpec): void {
  const isParsed = !invalidLabels(spec.Labels).has(AUTOSCALE_LABEL)
  const problem =
    labelProblem(spec.Labels ?? {}, current?.Labels) ??
    standbyProblem(store, spec) ??
    contractProblem(spec) ??
    (spec.Labels?.[IDENTITY_LABEL] === 'on' ? identityPathProblem(spec) : undefined) ??
    socketMountProblem(spec) ??
    scheduleProblem(spec, current) ??
    volumeLabelProblem(spec) ??
    portAddressProblem(store, spec) ??
    (isParsed ? autoscaleProblem(spec) : undefined)
  if (problem === undefined) return
  throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${problem}`)
}

function expectPreviousSpec(store: StoreView, service: Service): ServiceSpec {
  assertKeepsCanaries(store, service)
  if (service.previousSpec !== undefined) return service.previousSpec
  throw new SwarmError('FAILED_PRECONDITION', `service ${service.id} does not have a previous spec`)
}

function assertVersion(object: Node | Service, version: number): void {
  if (versionOfSpec(object) !== version) throw outOfSequence()
}

function outOfSequence(): SwarmError {
  return new SwarmError('OUT_OF_SEQUENCE', 'update out of sequence')
}

function expectService(store: StoreView, id: string): Service {
  const service = store.get('services', id)
  if (service === undefined) throw new SwarmError('NOT_FOUND', `service ${id} not found`)
  return service
}

function expectNode(store: StoreView, id: string): Node {
  const node = store.get('nodes', id)
  if (node === undefined) throw new SwarmError('NOT_FOUND', `node ${id} not found`)
  return node
}
