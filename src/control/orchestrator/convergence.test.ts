/*
 * Property tests: under any sequence of user actions and failures, services converge and all
 * invariants hold.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { FIRST_FORMAT, LATEST_FORMAT } from '../../store/format.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { isUsable } from './slots.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, withMounts, volume } from '../testing/specs.ts'
import { VolumeOracle } from '../testing/volume-oracle.ts'

/** A user action, node event or failure. */
type Event =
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
      readonly data?: 'movable' | 'pinned'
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

const target = fc.nat(20)
const anyCreation = fc.record(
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
const anyEvent: fc.Arbitrary<Event> = fc.oneof(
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

function pick<T>(list: readonly T[], index: number): T | undefined {
  return list.length === 0 ? undefined : list[index % list.length]
}

async function applyEvent(swarm: FakeSwarm, event: Event): Promise<void> {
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
    case 'leader':
      await swarm.depose()
      swarm.control.start()
      return
    case 'rejectPlan':
      swarm.rejections.push(new SwarmError('OUT_OF_SEQUENCE', 'overtaken'))
      return
    case 'loseResponse':
      swarm.lostResponses += 1
      return
    case 'wait':
      await swarm.settle(event.durationMs)
      return
    default:
      event satisfies never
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
  return spec.Mode?.Global === undefined ? { ...spec, Mode: { Replicated: { Replicas } } } : spec
}

function reservesProcessors({ spec }: Service): boolean {
  return spec.TaskTemplate.Resources !== undefined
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
    ...(event.data === 'pinned' ? { Labels: { 'skein.volumes': 'pin' } } : {}),
    EndpointSpec: { Ports },
    UpdateConfig: {
      ...{ Parallelism: 1, Monitor: 100 * 1_000_000 },
      ...{ Order: event.order, FailureAction: 'continue' },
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

/**
 * Applies `events` and updates all services. Then makes every node healthy and eligible again, and
 * checks that the services converge.
 */
async function converge(
  events: readonly Event[],
  seed: number,
  latencyMs: number,
  format = FIRST_FORMAT,
): Promise<void> {
  const swarm = new FakeSwarm(seed, 27, format)
  const oracle = new VolumeOracle(swarm, maxPerNode)
  swarm.latencyMs = latencyMs
  await swarm.start(3)
  for (const event of events) {
    await applyEvent(swarm, event)
    await swarm.settle(20)
  }
  // Start an update while nodes may still be unreachable, drained or otherwise unusable.
  for (const { id } of swarm.store.list('services')) {
    swarm.updateService(id, (spec) => withImage(spec, 'web:4'))
  }
  await swarm.settle(300)
  swarm.unreachable.clear()
  swarm.withoutRestarts.clear()
  for (const node of swarm.store.list('nodes')) swarm.setAvailability(node.id, 'active')
  for (const { id } of swarm.store.list('nodes')) {
    swarm.updateNode(id, (node) => ({ spec: { ...node.spec, Labels: { disk: 'ssd' } } }))
  }
  await swarm.settle(45_000)
  assertConverged(swarm)
  oracle.assertNoViolations()
  await swarm.depose()
  assert(swarm.clock.pending === 0, 'no timer is left')
}

test('services converge and invariants hold under any sequence of events', async (t) => {
  await fc.assert(
    fc.asyncProperty(
      fc.array(anyEvent, { minLength: 3, maxLength: 18 }),
      fc.integer({ min: 1, max: 1_000_000 }),
      fc.constantFrom(0, 7, 35),
      (events, seed, latencyMs) => converge(events.map(withoutData), seed, latencyMs),
    ),
    { numRuns: 60 },
  )
  t.pass()
})

function withoutData(event: Event): Event {
  if (event.type !== 'create') return event
  const { data: _data, ...rest } = event
  return rest
}

test('a slot moves away from its data only when it must, and the move is reported', async (t) => {
  await fc.assert(
    fc.asyncProperty(
      anyCreation,
      fc.array(anyEvent, { minLength: 3, maxLength: 18 }),
      fc.integer({ min: 1, max: 1_000_000 }),
      fc.constantFrom(0, 7, 35),
      (creation, events, seed, latencyMs) => {
        const start: Event[] = [
          { data: 'movable', ...creation },
          { type: 'wait', durationMs: 300 },
        ]
        return converge([...start, ...events], seed, latencyMs, LATEST_FORMAT)
      },
    ),
    { numRuns: 40 },
  )
  t.pass()
})

/** Regression cases that once violated the property. */
const REGRESSIONS: Readonly<Record<string, Parameters<typeof converge>>> = {
  'an update while the first task on a volume is starting': [
    [
      {
        type: 'create',
        replicas: 1,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'rejectPlan' },
    ],
    1,
    7,
    LATEST_FORMAT,
  ],
  'an update while a task waits for its restart on a full node': [
    [
      { type: 'create', replicas: 5, port: 0, maxPerNode: 1, order: 'start-first' },
      { type: 'disableRestarts', target: 5 },
      { type: 'create', replicas: 0, port: 0, maxPerNode: 0, order: 'start-first' },
      { type: 'kill', target: 4 },
      { type: 'rejectPlan' },
      { type: 'rejectPlan' },
    ],
    865_466,
    0,
  ],
  'a restart that races with an update stopping the same task': [
    [
      { type: 'create', replicas: 5, port: 0, maxPerNode: 2, order: 'stop-first' },
      { type: 'disableRestarts', target: 16 },
      { type: 'image', target: 0, version: 2 },
      { type: 'leader' },
      { type: 'wait', durationMs: 300 },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'wait', durationMs: 12_000 },
      { type: 'kill', target: 3 },
      { type: 'wait', durationMs: 1 },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'rejectPlan' },
    ],
    604_149,
    35,
  ],
  'a restart on a node whose capacity the leader is about to reassign': [
    [
      { type: 'create', replicas: 4, port: 0, maxPerNode: 1, order: 'start-first' },
      { type: 'image', target: 0, version: 2 },
      { type: 'scale', target: 0, replicas: 5 },
      { type: 'disableRestarts', target: 0 },
      { type: 'kill', target: 0 },
      { type: 'loseResponse' },
      { type: 'scale', target: 0, replicas: 4 },
      { type: 'scale', target: 0, replicas: 5 },
    ],
    119_138,
    7,
  ],
}

for (const [title, args] of Object.entries(REGRESSIONS)) {
  test(`services converge after ${title}`, (t) => t.notThrowsAsync(converge(...args)))
}

/** Checks that every service has as many replicas as fit, up to date and in distinct slots. */
function assertConverged(swarm: FakeSwarm): void {
  const { store } = swarm
  for (const service of store.list('services')) {
    if (isBlocked(swarm, service)) continue
    const limit = maxPerNode(service) * store.list('nodes').length
    const replicas = Math.min(service.spec.Mode?.Replicated?.Replicas ?? Infinity, limit)
    const running = swarm.running(service.id)
    assert(
      running.length === replicas,
      `${service.id}: ${running.length} of ${replicas} replicas are running`,
    )
    const slotKeys = running.map(({ slot, nodeId }) => (slot === 0 ? nodeId : slot))
    assert(new Set(slotKeys).size === replicas, `${service.id}: a slot has two tasks`)
    for (const task of running) {
      const { Image } = service.spec.TaskTemplate.ContainerSpec
      assert(task.spec.ContainerSpec.Image === Image, `${task.id} has an old image`)
      const node = store.get('nodes', task.nodeId)
      const fits =
        node !== undefined &&
        isUsable(node) &&
        meetsConstraintExpressions(service.spec.TaskTemplate.Placement?.Constraints, node)
      assert(fits, `${task.id} runs on an ineligible node`)
    }
  }
  const orphans = store.list('tasks').filter((task) => !store.get('services', task.serviceId))
  assert(orphans.length === 0, 'tasks of removed services are gone')
}

/** Returns the maximum number of the service's tasks on one node. */
function maxPerNode(service: Service): number {
  const { Mode, EndpointSpec, TaskTemplate } = service.spec
  const hasHostPort = EndpointSpec?.Ports?.some((port) => port.PublishMode === 'host') === true
  if (Mode?.Global !== undefined || hasHostPort || reservesProcessors(service)) return 1
  const limit = TaskTemplate.Placement?.MaxReplicas ?? 0
  return limit === 0 ? Infinity : limit
}

/** Whether another service holds the port that `service` requests. */
function isBlocked(swarm: FakeSwarm, service: Service): boolean {
  const requested = service.spec.EndpointSpec?.Ports?.[0]?.PublishedPort ?? 0
  const others = swarm.store.list('services').filter((other) => other.id !== service.id)
  const usedPorts = others.flatMap((other) => other.endpoint?.ports ?? [])
  return requested !== 0 && usedPorts.some((port) => port.publishedPort === requested)
}
