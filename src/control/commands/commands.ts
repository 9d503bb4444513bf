/**
 * What users may do to services and nodes, as pure functions from the store to the actions to
 * propose. Refusals carry Docker's texts.
 * Source: swarmkit `manager/controlapi/{service,node}.go`, in their behaviour.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { features, requiredRelease } from '../../store/features.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeLabelProblem } from '../../store/specs/node-labels.ts'
import { labelProblem } from '../../store/specs/service-labels.ts'
import type { ClusterSpec, NodeSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { parseConstraints } from '../scheduler/constraints.ts'
import { assertSpecSize } from './entry-size.ts'
import { assertFiles } from './file-references.ts'
import { assertHealthcheck } from './healthcheck.ts'
import { assertMounts, assertVolumeOptionsKept } from './mounts.ts'
import { INGRESS_NETWORK, customIngress } from '../allocator/ingress.ts'
import { resolveAttachments, usesHostOrNone, withNetworkIds } from '../allocator/networks.ts'
import { assertPortsFree } from '../allocator/published-ports.ts'
import { assertNotOnHold } from '../volumes/restored-volumes.ts'
import { isJob, iterationOf, replicasOf, serviceMode } from '../orchestrator/service-mode.ts'
import { isEligible } from '../orchestrator/global.ts'
import { completedCount, jobSize } from '../orchestrator/jobs.ts'

/** A new service. @throws ALREADY_EXISTS, INVALID_ARGUMENT, UNIMPLEMENTED */
export function createService(
  store: StoreView,
  request: Pick<Service, 'id' | 'spec' | 'jobStatus' | 'awaitedVolumes'>,
): Action[] {
  const spec = withNetworkIds(store, request.spec)
  assertSpec(spec)
  assertJob(store, spec)
  assertSpecSize(`service "${spec.Name}"`, spec)
  assertReplicas(spec)
  if (store.find('services', 'name', spec.Name).length > 0) {
    throw new SwarmError(
      'ALREADY_EXISTS',
      `name conflicts with an existing object: service ${spec.Name} already exists`,
    )
  }
  assertNetworks(store, spec)
  assertFiles(store, spec)
  assertLabels(spec)
  assertMounts(store, spec)
  assertPortsFree(store, spec)
  return [{ type: 'create', table: 'services', object: { ...request, spec, specVersion: 0 } }]
}

/** What `service update` asks for. */
interface ServiceUpdate {
  readonly id: string
  /** The version that the caller read. */
  readonly version: number
  readonly spec: ServiceSpec
  /** Go back to the previous spec; `spec` is then ignored. */
  readonly rollback?: boolean
  /** Wall clock, RFC 3339; for display. */
  readonly at: string
}

/**
 * A new spec for a service; the leader then replaces tasks as the update configuration says.
 * @throws NOT_FOUND, OUT_OF_SEQUENCE, INVALID_ARGUMENT, FAILED_PRECONDITION, UNIMPLEMENTED
 */
export function updateService(store: StoreView, request: ServiceUpdate): Action[] {
  const service = expectService(store, request.id)
  assertVersion(service, request.version)
  const spec =
    request.rollback === true ? previousSpecOf(service) : withNetworkIds(store, request.spec)
  assertNotOnHold(service, spec)
  assertSpec(spec)
  assertJob(store, spec)
  if (request.rollback !== true) {
    assertSpecSize(`service "${spec.Name}"`, spec, service.spec)
    assertReplicas(spec, service.spec)
  }
  if (spec.Name !== service.spec.Name) {
    throw new SwarmError('UNIMPLEMENTED', 'renaming services is not supported')
  }
  if (serviceMode(spec) !== serviceMode(service.spec)) {
    throw new SwarmError('UNIMPLEMENTED', 'service mode change is not allowed')
  }
  assertNetworks(store, spec)
  assertFiles(store, spec)
  assertLabels(spec)
  if (request.rollback !== true) assertMounts(store, spec, service.spec)
  assertVolumeOptionsKept(store, service, spec)
  // What it has or waits for already is the allocator's to settle, as in swarmkit.
  if (!isDeepStrictEqual(spec.EndpointSpec, service.spec.EndpointSpec)) {
    assertPortsFree(store, spec, service.id)
  }
  const {
    meta: _meta,
    updateStatus: _updateStatus,
    // The state machine keeps it; with it a large service would not fit into a transaction.
    previousSpec: _previousSpec,
    ...rest
  } = service
  const rollbackStatus = {
    state: 'rollback_started',
    startedAt: request.at,
    message: 'manually requested rollback',
  } as const
  const jobStatus = { iteration: iterationOf(service) + 1, lastExecution: request.at }
  const object: Draft<Service> = {
    ...rest,
    spec,
    updatedFrom: service.specVersion,
    // Correcting the constraints of a job on hold does not ask for another run.
    ...(isJob(spec) && service.awaitedVolumes === undefined ? { jobStatus } : {}),
    ...(request.rollback === true ? { updateStatus: rollbackStatus } : {}),
  }
  return [{ type: 'update', table: 'services', object, version: service.meta.version }]
}

/** Another number of replicas, nothing else. @throws NOT_FOUND, INVALID_ARGUMENT */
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

/** Takes a service away; its tasks stop. @throws NOT_FOUND */
export function removeService(store: StoreView, id: string): Action[] {
  expectService(store, id)
  return [{ type: 'remove', table: 'services', id }]
}

/**
 * A new spec (role, availability, labels) for a node.
 * @throws NOT_FOUND, OUT_OF_SEQUENCE, FAILED_PRECONDITION, INVALID_ARGUMENT
 */
export function updateNode(
  store: StoreView,
  request: { readonly id: string; readonly version: number; readonly spec: NodeSpec },
): Action[] {
  const node = expectNode(store, request.id)
  assertVersion(node, request.version)
  assertSpecSize(`node ${node.id}`, request.spec, node.spec)
  const fault = nodeLabelProblem(request.spec.Labels, node.spec.Labels)
  if (fault !== undefined) throw new SwarmError('INVALID_ARGUMENT', `node ${node.id}: ${fault}`)
  const demotes = node.spec.Role === 'manager' && request.spec.Role === 'worker'
  if (demotes && managersOf(store).length === 1) {
    throw new SwarmError(
      'FAILED_PRECONDITION',
      'attempting to demote the last manager of the swarm',
    )
  }
  const { meta: _meta, ...rest } = node
  const object = { ...rest, spec: request.spec }
  return [{ type: 'update', table: 'nodes', object, version: node.meta.version }]
}

/** New settings of the swarm. @throws UNAVAILABLE, OUT_OF_SEQUENCE */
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

/** Takes a node out of the swarm for good. @throws NOT_FOUND, FAILED_PRECONDITION */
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

/** How many tasks a service has and should have. */
export function serviceCounts(store: StoreView, service: Service): ServiceCounts {
  const tasks = store.find('tasks', 'serviceId', service.id)
  const downNodes = new Set(
    store
      .list('nodes')
      .filter((node) => node.status.state === 'down')
      .map((node) => node.id),
  )
  return {
    runningTasks: tasks.filter(
      (task) =>
        task.status.state === 'running' &&
        task.desiredState === 'running' &&
        !downNodes.has(task.nodeId),
    ).length,
    ...(isJob(service.spec) ? jobCounts(store, service, tasks) : serviceWish(store, service)),
  }
}

function serviceWish(
  store: StoreView,
  service: Service,
): Pick<ServiceCounts, 'desiredTasks' | 'completedTasks'> {
  const isGlobal = serviceMode(service.spec) === 'global'
  const desiredTasks = isGlobal ? eligibleCount(store, service) : replicasOf(service.spec)
  return { desiredTasks, completedTasks: 0 }
}

/** A replicated job wants as many as may run at a time; a global one, the nodes that are left. */
function jobCounts(
  store: StoreView,
  service: Service,
  tasks: readonly Task[],
): Pick<ServiceCounts, 'desiredTasks' | 'completedTasks'> {
  const completedTasks = completedCount(service, tasks)
  if (serviceMode(service.spec) === 'replicated-job') {
    return { desiredTasks: jobSize(service.spec).concurrent, completedTasks }
  }
  if (service.jobStatus?.restored !== undefined) return { desiredTasks: 0, completedTasks }
  const desiredTasks = Math.max(0, eligibleCount(store, service) - completedTasks)
  return { desiredTasks, completedTasks }
}

function eligibleCount(store: StoreView, service: Service): number {
  return store.list('nodes').filter((node) => isEligible(service, node)).length
}

function managersOf(store: StoreView): Node[] {
  return store.list('nodes').filter((node) => node.spec.Role === 'manager')
}

function assertSpec(spec: ServiceSpec): void {
  assertHealthcheck(spec.TaskTemplate.ContainerSpec.Healthcheck)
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
 * Most tasks of one service, at a time or, of a job, in all. Every node knows each of them, at a
 * kilobyte or two; 300 nodes with 30 replicas each have 9,000.
 */
const REPLICAS_MAX = 10_000

/** @throws INVALID_ARGUMENT; what an older release took, in `stored`, may stay */
function assertReplicas(spec: ServiceSpec, stored?: ServiceSpec): void {
  const count = tasksWanted(spec)
  if (count <= REPLICAS_MAX || (stored !== undefined && count <= tasksWanted(stored))) return
  const message = `service "${spec.Name}": ${count} replicas; the limit is ${REPLICAS_MAX}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function tasksWanted(spec: ServiceSpec): number {
  if (spec.Mode?.ReplicatedJob === undefined) return replicasOf(spec)
  const { concurrent, completions } = jobSize(spec)
  return Math.max(concurrent, completions)
}

function assertJob(store: StoreView, spec: ServiceSpec): void {
  if (!isJob(spec)) return
  if (!features(store).jobs) {
    const message = `jobs need Skein ${requiredRelease('jobs')} or later on every node`
    throw new SwarmError('UNIMPLEMENTED', `service "${spec.Name}": ${message}`)
  }
  if (spec.UpdateConfig === undefined) return
  const message = 'a job has no update configuration: an update begins it anew'
  throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${message}`)
}

/** A wrong value would silently be another balancing, or protocol, than was asked for. */
function assertLabels(spec: ServiceSpec): void {
  const fault = labelProblem(spec.Labels ?? {})
  if (fault === undefined) return
  throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${fault}`)
}

function assertNetworks(store: StoreView, spec: ServiceSpec): void {
  const asked = spec.TaskTemplate.Networks ?? spec.Networks ?? []
  const { id, spec: { Name: name } = { Name: INGRESS_NETWORK } } = customIngress(store) ?? {}
  if (asked.some(({ Target: target }) => target === name || target === id)) {
    const what = `the ingress network "${name}"`
    const message = `Service cannot be explicitly attached to ${what}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const attachments = resolveAttachments(store, spec)
  if (typeof attachments === 'string') {
    const code = attachments.endsWith('not found') ? 'NOT_FOUND' : 'INVALID_ARGUMENT'
    throw new SwarmError(code, attachments)
  }
  if (usesHostOrNone(attachments)) assertNothingPublished(spec, attachments[0]?.networkId ?? '')
}

/** A task with its node's stack listens on the node's ports itself; one without has none. */
function assertNothingPublished(spec: ServiceSpec, networkId: string): void {
  for (const port of spec.EndpointSpec?.Ports ?? []) {
    const isItsOwn = port.PublishMode === 'host' && port.PublishedPort === port.TargetPort
    if (networkId === 'host' && isItsOwn) continue
    const why = {
      host: "replicas listen on their node's ports directly",
      none: 'replicas cannot be reached',
    }[networkId]
    const message = `service "${spec.Name}": port ${port.TargetPort} cannot be published`
    throw new SwarmError('INVALID_ARGUMENT', `${message}: on network ${networkId} ${why}`)
  }
}

function previousSpecOf(service: Service): ServiceSpec {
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
