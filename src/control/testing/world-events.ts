/** The user actions, node events and failures from which random worlds are built. */
import * as fc from 'fast-check'
import { SwarmError } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { serviceMode } from '../orchestrator/service-mode.ts'
import { applyCapacityEvent, type CapacityEvent } from './capacity-events.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import { applyPartitionEvent, type PartitionEvent } from './partition-events.ts'
import { applyRebalanceEvent, type RebalanceEvent } from './rebalance-events.ts'
import { withImage, withMounts, volume } from './specs.ts'

const EVERY_TEN_SECONDS = { 'skein.volumes.copy': '*/10 * * * * *' }

/** The labels for each way of treating a service's volume. */
export const DATA_LABELS = {
  movable: {},
  pinned: { 'skein.volumes': 'pin' },
  moved: { 'skein.volumes': 'move' },
  copied: EVERY_TEN_SECONDS,
  'moved and copied': { 'skein.volumes': 'move', ...EVERY_TEN_SECONDS },
}

/** A user action, node event or failure. */
export type Event =
  | {
      readonly type: 'create'
      readonly replicas: number
      readonly port: number
      readonly maxPerNode: number
      readonly order: 'start-first' | 'stop-first'
      /**
       * A resource that each task reserves, so that only one task fits on a node. At most one
       * service reserves processors.
       */
      readonly reserves?: 'processors' | 'host port'
      readonly isGlobal?: boolean
      readonly data?: keyof typeof DATA_LABELS
    }
  | { readonly type: 'scale'; readonly target: number; readonly replicas: number }
  | { readonly type: 'image'; readonly target: number; readonly version: number }
  | { readonly type: 'rollback'; readonly target: number }
  | { readonly type: 'remove'; readonly target: number }
  | { readonly type: 'node'; readonly target: number; readonly do: 'drain' | 'pause' | 'active' }
  | { readonly type: 'label'; readonly target: number; readonly disk: 'ssd' | 'hdd' }
  | { readonly type: 'silence'; readonly target: number; readonly silent: boolean }
  | { readonly type: 'kill'; readonly target: number }
  | { readonly type: 'disableRestarts'; readonly target: number }
  | { readonly type: 'leader' }
  | { readonly type: 'rejectPlan' }
  | { readonly type: 'loseResponse' }
  | { readonly type: 'wait'; readonly durationMs: number }
  | PartitionEvent
  | CapacityEvent
  | RebalanceEvent

const target = fc.nat(20)
export const anyCreation = fc.record(
  {
    type: fc.constant('create' as const),
    replicas: fc.nat(8),
    port: fc.constantFrom(0, 0, 8080, 8081),
    maxPerNode: fc.constantFrom(0, 1, 2),
    order: fc.constantFrom('start-first' as const, 'stop-first' as const),
    reserves: fc.constantFrom('processors' as const, 'host port' as const),
    isGlobal: fc.constantFrom(false, false, true),
    data: fc.constantFrom('movable' as const, 'pinned' as const),
  },
  { requiredKeys: ['type', 'replicas', 'port', 'maxPerNode', 'order'] },
)
export const anyEvent: fc.Arbitrary<Event> = fc.oneof(
  anyCreation,
  fc.record({ type: fc.constant('scale' as const), target, replicas: fc.nat(10) }),
  fc.record({
    type: fc.constant('image' as const),
    target,
    version: fc.integer({ min: 1, max: 3 }),
  }),
  fc.record({ type: fc.constant('rollback' as const), target }),
  fc.record({ type: fc.constant('remove' as const), target }),
  fc.record({
    type: fc.constant('node' as const),
    target,
    do: fc.constantFrom('drain' as const, 'pause' as const, 'active' as const),
  }),
  fc.record({
    type: fc.constant('label' as const),
    target,
    disk: fc.constantFrom('ssd' as const, 'hdd' as const),
  }),
  fc.record({ type: fc.constant('silence' as const), target, silent: fc.boolean() }),
  fc.record({ type: fc.constant('kill' as const), target }),
  fc.record({ type: fc.constant('disableRestarts' as const), target }),
  fc.record({ type: fc.constant('leader' as const) }),
  fc.record({ type: fc.constant('rejectPlan' as const) }),
  fc.record({ type: fc.constant('loseResponse' as const) }),
  fc.record({
    type: fc.constant('wait' as const),
    durationMs: fc.constantFrom(1, 20, 300, 3_000, 12_000),
  }),
)

export function copiesVolumes(event: Event): boolean {
  const data = event.type === 'create' ? event.data : undefined
  return data !== undefined && data !== 'movable' && data !== 'pinned'
}

function pick<T>(list: readonly T[], index: number): T | undefined {
  return list.length === 0 ? undefined : list[index % list.length]
}

export async function applyEvent(swarm: FakeSwarm, event: Event): Promise<void> {
  switch (event.type) {
    case 'create':
    case 'scale':
    case 'image':
    case 'rollback':
    case 'remove':
      onUserEvent(swarm, event)
      return
    case 'node':
    case 'label':
    case 'silence':
    case 'disableRestarts':
    case 'kill':
      onNodeEvent(swarm, event)
      return
    case 'wait':
      await swarm.settle(event.durationMs)
      return
    case 'capacity':
      await applyCapacityEvent(swarm, event)
      return
    case 'partition':
      await applyPartitionEvent(swarm, event)
      return
    case 'rebalance':
      await applyRebalanceEvent(swarm, event)
      return
    default:
      await onLeaderEvent(swarm, event.type)
  }
}

async function onLeaderEvent(
  swarm: FakeSwarm,
  type: 'leader' | 'rejectPlan' | 'loseResponse',
): Promise<void> {
  if (type === 'rejectPlan') swarm.rejections.push(new SwarmError('OUT_OF_SEQUENCE', 'overtaken'))
  else if (type === 'loseResponse') swarm.lostResponses += 1
  else {
    await swarm.depose()
    swarm.control.start()
  }
}

function onUserEvent(
  swarm: FakeSwarm,
  event: Extract<Event, { readonly type: 'create' | 'scale' | 'image' | 'rollback' | 'remove' }>,
): void {
  const services = swarm.store.list('services')
  if (event.type === 'create') {
    if (services.length < 5) createUnchecked(swarm, event)
    return
  }
  const service = pick(services, event.target)
  if (service === undefined) return
  if (event.type === 'remove') {
    swarm.write([{ type: 'remove', table: 'services', id: service.id }])
    return
  }
  if (event.type === 'rollback') {
    if (service.previousSpec !== undefined) swarm.updateService(service.id, (spec) => spec, true)
    return
  }
  swarm.updateService(service.id, (spec) =>
    event.type === 'scale'
      ? withReplicas(spec, event.replicas)
      : withImage(spec, `web:${event.version}`),
  )
}

function withReplicas(spec: ServiceSpec, Replicas: number): ServiceSpec {
  return serviceMode(spec) === 'replicated' ? { ...spec, Mode: { Replicated: { Replicas } } } : spec
}

export function reservesProcessors({ spec }: Service): boolean {
  return (spec.TaskTemplate.Resources?.Reservations?.NanoCPUs ?? 0) > 0
}

/**
 * Creates a service without validation. This simulates concurrent create requests, whose ports may
 * conflict.
 */
function createUnchecked(
  swarm: FakeSwarm,
  event: Extract<Event, { readonly type: 'create' }>,
): void {
  const hostPort = {
    TargetPort: 81,
    PublishedPort: 9000 + swarm.store.index,
    PublishMode: 'host',
  } as const
  const Ports = [
    { TargetPort: 80, PublishedPort: event.port },
    ...(event.reserves === 'host port' ? [hostPort] : []),
  ]
  const shouldReserveProcessors =
    event.reserves === 'processors' && !swarm.store.list('services').some(reservesProcessors)
  const spec = serviceSpec(`s${swarm.store.index}`, event.replicas, {
    ...(event.isGlobal === true ? { Mode: { Global: {} } } : {}),
    ...(event.data === undefined ? {} : { Labels: DATA_LABELS[event.data] }),
    EndpointSpec: { Ports },
    UpdateConfig: {
      Parallelism: 1,
      Monitor: 100 * 1_000_000,
      Order: event.order,
      FailureAction: 'continue',
    },
    TaskTemplate: taskSpec({
      Placement: { Constraints: ['node.labels.disk!=hdd'], MaxReplicas: event.maxPerNode },
      ...(shouldReserveProcessors ? { Resources: { Reservations: { NanoCPUs: 3e9 } } } : {}),
    }),
  })
  const withData = event.data === undefined ? spec : withMounts(spec, volume('data-{{.Task.Slot}}'))
  const object = { id: spec.Name, spec: withData, specVersion: 0 }
  swarm.write([{ type: 'create', table: 'services', object }])
}

function onNodeEvent(
  swarm: FakeSwarm,
  event: Extract<
    Event,
    { readonly type: 'node' | 'label' | 'silence' | 'disableRestarts' | 'kill' }
  >,
): void {
  const id = pick(swarm.store.list('nodes'), event.target)?.id ?? ''
  if (event.type === 'node') swarm.setAvailability(id, event.do)
  else if (event.type === 'disableRestarts') swarm.withoutRestarts.add(id)
  else if (event.type === 'kill') killRunningTask(swarm, event.target)
  else if (event.type === 'silence') {
    if (event.silent && id !== 'n0') swarm.unreachable.add(id)
    else swarm.unreachable.delete(id)
  } else {
    const Labels = { disk: event.disk }
    swarm.updateNode(id, (node) => ({ spec: { ...node.spec, Labels } }))
  }
}

function killRunningTask(swarm: FakeSwarm, index: number): void {
  const running = swarm.store.list('tasks').filter((task) => task.status.state === 'running')
  const task = pick(running, index)
  if (task !== undefined && !swarm.unreachable.has(task.nodeId)) swarm.endTask(task, 'failed')
}
