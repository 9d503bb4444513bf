/**
 * User commands on services and nodes, as pure functions from the store to the actions to propose.
 * Errors use Docker's messages. The behaviour follows SwarmKit's
 * `manager/controlapi/{service,node}.go`.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError, preconditionError, invalidArgument } from '../../base/errors.ts'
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
import type { Tables } from '../../store/tables.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { withNetworkIds } from '../allocator/networks.ts'
import { assertPortsFree } from '../allocator/published-ports.ts'
import { isEligible } from '../model/eligible-nodes.ts'
import { serviceError } from '../model/messages.ts'
import { isDown } from '../model/node-condition.ts'
import { rollbackSpec, withEffectiveCount } from '../state/autoscaled-count.ts'
import { isJob, jobSize, replicasOf, serviceMode, completedCount } from '../model/service-mode.ts'
import { contractProblem } from '../model/task-contract.ts'
import { parseConstraints } from '../model/constraints.ts'
import { siteCensus, totalCount } from '../state/site-state.ts'
import { assertNotOnHold } from '../volumes/restored-volumes.ts'
import { volumeLabelProblem } from '../volumes/volume-labels.ts'
import { autoscaleProblem } from './autoscale-rules.ts'
import { assertKeepsCanaries, updateFields, canaryProblem } from './canary-commands.ts'
import { assertSpecSize, updateAction } from '../model/entry-size.ts'
import { assertValidFileReferences } from './file-references.ts'
import { assertValidHealthcheck } from './healthcheck.ts'
import { initialJobState, jobStateAfterUpdate, scheduleProblem } from './job-commands.ts'
import { assertValidMounts, assertVolumeOptionsUnchanged } from './mounts.ts'
import { portAddressProblem } from './port-addresses.ts'
import { assertValidNetworks } from './service-networks.ts'
import { standbyProblem } from '../volumes/standby-rules.ts'
import { perSiteProblem } from './site-rules.ts'
import { assertValidSingleHost } from './single-host.ts'

/**
 * Creates a service.
 * @throws ALREADY_EXISTS, INVALID_ARGUMENT, UNIMPLEMENTED
 */
export function createService(
  store: StoreView,
  request: Pick<Service, 'id' | 'spec' | 'jobStatus' | 'awaitedVolumes' | 'siteSlots'>,
): Action[] {
  const spec = withEffectiveCount(store, withNetworkIds(store, request.spec))
  assertValidSpec(store, spec)
  assertSpecSize(`service "${spec.Name}"`, spec)
  assertReplicaLimit(spec)
  if (store.find('services', 'name', spec.Name).length > 0) {
    throw new SwarmError(
      'ALREADY_EXISTS',
      `name conflicts with an existing object: service ${spec.Name} already exists`,
    )
  }
  assertValidSettings(store, spec)
  assertValidMounts(store, spec)
  assertSwapSupported(store, spec)
  assertValidSingleHost(store, spec)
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
  /** Gives a replicated job the spec without running it. It then counts as complete. */
  readonly skipsRun?: boolean
  /** Gives a job the spec without beginning another run. */
  readonly keepsRun?: boolean
  /** Wall-clock time in RFC 3339 format, for display only. */
  readonly at: string
}

/**
 * Replaces a service's spec. The leader then replaces its tasks according to the update config.
 * @throws NOT_FOUND, OUT_OF_SEQUENCE, INVALID_ARGUMENT, FAILED_PRECONDITION, UNIMPLEMENTED
 */
export function updateService(store: StoreView, request: ServiceUpdate): Action[] {
  const service = expect(store, 'services', request.id)
  assertVersion(service, request.version)
  const spec =
    request.rollback === true
      ? rollbackSpec(store, { current: service.spec, previous: expectPreviousSpec(store, service) })
      : withEffectiveCount(store, withNetworkIds(store, request.spec), service.spec)
  assertNotOnHold(service, spec)
  assertValidSpec(store, spec)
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
  assertValidSettings(store, spec, service.spec)
  if (request.rollback !== true) assertValidMounts(store, spec, service.spec)
  assertSwapSupported(store, spec)
  assertValidSingleHost(store, spec)
  assertVolumeOptionsUnchanged(store, service, spec)
  // The conflict check is skipped if the ports are unchanged. As in SwarmKit, the allocator handles
  // that case.
  if (!isDeepStrictEqual(spec.EndpointSpec, service.spec.EndpointSpec)) {
    assertPortsFree(store, spec, service.id)
  }
  const { updateStatus: _status, canary: _canary, scheduleStatus: _schedule, ...rest } = service
  const rollbackStatus = {
    state: 'rollback_started',
    startedAt: request.at,
    message: 'manually requested rollback',
  } as const
  const updated: Service = {
    ...rest,
    spec,
    updatedFrom: service.specVersion,
    ...(request.keepsRun !== true && jobStateAfterUpdate(store, service, { ...request, spec })),
    ...(request.rollback === true
      ? { updateStatus: rollbackStatus }
      : updateFields(store, service, spec)),
  }
  return [updateAction('services', updated)]
}

/**
 * Removes a service, which stops its tasks.
 * @throws NOT_FOUND
 */
export function removeService(store: StoreView, id: string): Action[] {
  expect(store, 'services', id)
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
  const node = expect(store, 'nodes', request.id)
  assertVersion(node, request.version)
  assertSpecSize(`node ${node.id}`, request.spec, node.spec)
  const [labels, before] = [request.spec.Labels, node.spec.Labels]
  const keepsAddresses = labels?.[FLOATING_LABEL] === before?.[FLOATING_LABEL]
  const problem =
    nodeLabelProblem(labels, before) ??
    (keepsAddresses ? undefined : floatingLabelProblem(request, store.list('nodes')))
  if (problem !== undefined) throw invalidArgument(`node ${node.id}: ${problem}`)
  const isDemotion = node.spec.Role === 'manager' && request.spec.Role === 'worker'
  if (
    isDemotion &&
    store.list('nodes').filter(({ spec }) => spec.Role === 'manager').length === 1
  ) {
    throw preconditionError('attempting to demote the last manager of the swarm')
  }
  const spec = isDemotion ? demotedSpec(request.spec) : request.spec
  return [updateAction('nodes', { ...node, spec })]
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
  assertVersion(cluster, request.version)
  return [updateAction('cluster', { ...cluster, spec: request.spec })]
}

/**
 * Permanently removes a node from the swarm.
 * @throws NOT_FOUND, FAILED_PRECONDITION
 */
export function removeNode(
  store: StoreView,
  request: { readonly id: string; readonly force: boolean },
): Action[] {
  const node = expect(store, 'nodes', request.id)
  if (node.spec.Role === 'manager') {
    throw preconditionError(
      `node ${node.id} is a cluster manager and is a member of the raft cluster. ` +
        'It must be demoted to worker before removal',
    )
  }
  if (!request.force && node.status.state === 'ready') {
    throw preconditionError(`node ${node.id} is not down and can't be removed`)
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
  const completedTasks = isJob(service.spec) ? completedCount(service, tasks) : 0
  return {
    runningTasks: tasks.filter((task) => countsAsRunning(store, task)).length,
    desiredTasks: desiredCount(store, service, completedTasks),
    completedTasks,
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

/**
 * The desired count of a job is its concurrency if it is replicated, and otherwise the number of
 * nodes on which it has yet to complete.
 */
function desiredCount(store: StoreView, service: Service, completed: number): number {
  const mode = serviceMode(service.spec)
  if (mode === 'replicated') return totalCount(store, service)
  if (isJob(service.spec) && isBetweenRuns(service)) return 0
  if (mode === 'replicated-job')
    return (siteCensus(store, service)?.awaited.length ?? 1) * jobSize(service.spec).concurrent
  if (mode === 'global-job' && service.jobStatus?.restored !== undefined) return 0
  const nodes = store.list('nodes').filter((node) => isEligible(store, service, node))
  return Math.max(0, nodes.length - completed)
}

function assertValidSpec(store: StoreView, spec: ServiceSpec): void {
  assertValidHealthcheck(spec.TaskTemplate.ContainerSpec.Healthcheck)
  parseConstraints(spec.TaskTemplate.Placement?.Constraints ?? [])
  const replicas = replicasOf(spec)
  if (!Number.isSafeInteger(replicas) || replicas < 0)
    throw serviceError(spec, 'replicas must be a non-negative integer')
  if (!isJob(spec)) return
  if (!features(store).jobs) {
    const problem = `jobs need Skein ${requiredRelease('jobs')} or later on every node`
    throw serviceError(spec, problem, 'UNIMPLEMENTED')
  }
  if (spec.UpdateConfig === undefined) return
  throw serviceError(
    spec,
    'a job cannot have an update configuration: updating a job runs it again',
  )
}

/** Older nodes would ignore the settings. */
function assertSwapSupported(store: StoreView, spec: ServiceSpec): void {
  const { SwapBytes: swap, MemorySwappiness: swappiness } = spec.TaskTemplate.Resources ?? {}
  if ((swap ?? swappiness) === undefined || features(store).swapLimits) return
  const problem = 'swap settings are not supported by every node yet; see `skein swarm upgrade`'
  throw serviceError(spec, problem, 'FAILED_PRECONDITION')
}

/**
 * Enforces {@link REPLICAS_MAX}. If an older release accepted a higher count in the `stored` spec,
 * that count may be kept or reduced.
 * @throws INVALID_ARGUMENT
 */
function assertReplicaLimit(spec: ServiceSpec, stored?: ServiceSpec): void {
  const count = desiredTaskCount(spec)
  if (count <= REPLICAS_MAX || (stored !== undefined && count <= desiredTaskCount(stored))) return
  throw serviceError(spec, `${count} replicas exceed the limit of ${REPLICAS_MAX}`)
}

function desiredTaskCount(spec: ServiceSpec): number {
  if (spec.Mode?.ReplicatedJob === undefined) return replicasOf(spec)
  const { concurrent, completions } = jobSize(spec)
  return Math.max(concurrent, completions)
}

function assertValidSettings(store: StoreView, spec: ServiceSpec, current?: ServiceSpec): void {
  assertValidNetworks(store, spec)
  assertValidFileReferences(store, spec)
  const problem =
    perSiteProblem(store, spec, current) ??
    anyLabelProblem(store, spec, current) ??
    canaryProblem(spec, current)
  if (problem !== undefined) throw serviceError(spec, problem)
}

/** An invalid label value would silently select the wrong scheduler or protocol. */
function anyLabelProblem(
  store: StoreView,
  spec: ServiceSpec,
  current?: ServiceSpec,
): string | undefined {
  const isParsed = !invalidLabels(spec.Labels).has(AUTOSCALE_LABEL)
  return (
    labelProblem(spec.Labels ?? {}, current?.Labels) ??
    standbyProblem(store, spec) ??
    contractProblem(spec) ??
    (spec.Labels?.[IDENTITY_LABEL] === 'on' ? identityPathProblem(spec) : undefined) ??
    socketMountProblem(spec) ??
    scheduleProblem(spec, current) ??
    volumeLabelProblem(spec) ??
    portAddressProblem(store, spec) ??
    (isParsed ? autoscaleProblem(spec) : undefined)
  )
}

function expectPreviousSpec(store: StoreView, service: Service): ServiceSpec {
  assertKeepsCanaries(store, service)
  if (service.previousSpec !== undefined) return service.previousSpec
  throw preconditionError(`service ${service.id} does not have a previous spec`)
}

function assertVersion(object: Cluster | Node | Service, version: number): void {
  if (versionOfSpec(object) !== version)
    throw new SwarmError('OUT_OF_SEQUENCE', 'update out of sequence')
}

function expect<T extends 'nodes' | 'services'>(store: StoreView, table: T, id: string): Tables[T] {
  const object = store.get(table, id)
  if (object !== undefined) return object
  throw new SwarmError('NOT_FOUND', `${table === 'nodes' ? 'node' : 'service'} ${id} not found`)
}
