/** Follows the stream of changes of a swarm with the real control plane and simulated nodes. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { EventLog } from '../../base/event-log.ts'
import { seededRandom } from '../../base/random.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { SimulatedClock } from '../../raft/index.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec, taskDraft, taskSpec } from '../../store/testing/fixtures.ts'
import { chunked, snapshotBytes } from '../../store/testing/replica.ts'
import { HIDDEN } from '../../http/callers.ts'
import type { ReplicaFreshness } from '../../cluster/interfaces.ts'
import type { SwarmStatus } from '../../cluster/swarm-status.ts'
import { statusReport } from '../problems/list-problems.ts'
import { swarmEvent } from '../system/swarm-events.ts'
import { ChangeMirror } from '../testing/change-mirror.ts'
import { COALESCE_MS, POLL_MS, changeStreams, type FeedComponents } from './change-feed.ts'
import { HEARTBEAT_MS, type ChangeFrame } from './change-json.ts'
import { shortImage } from './summaries.ts'
import { EVENTS_MAX, MISSED_REMOVALS_MAX, RESET_HISTORY_MAX } from './subscriber.ts'
import { STAND_INS } from '../testing/stand-ins.ts'

const CONTAINER = { id: 'container', pid: 1 }

/** Node `n0` of a simulated swarm. Tests change its fields to change what it knows. */
class TestNode {
  readonly swarm = new FakeSwarm()
  readonly clock = new SimulatedClock()
  readonly events = new EventLog(this.clock)
  status: Partial<SwarmStatus> = {}
  leaderId: string | undefined = 'n0'
  freshness: ReplicaFreshness = { isCurrent: true }
  reachability: 'reachable' | 'unreachable' = 'reachable'
  describe = () => nodeDraft('n0').description
  commitListenerCount = 0
  readonly components: FeedComponents = {
    features: [],
    pullPolicy: STAND_INS.pullPolicy,
    swarm: {
      status: () => ({
        state: 'active',
        nodeId: 'n0',
        nodeAddress: '',
        controlAvailable: true,
        error: '',
        remoteManagers: [],
        ...this.status,
      }),
      leaderId: () => this.leaderId,
      freshness: () => this.freshness,
      reachability: (id) => (id === 'n0' ? 'reachable' : this.reachability),
    },
    clock: this.clock,
    events: this.events,
    context: () => ({ store: this.swarm.store }),
    describe: () => this.describe(),
    onCommit: (listener) => {
      const unsubscribe = this.swarm.store.onCommit(listener)
      this.commitListenerCount += 1
      return () => {
        this.commitListenerCount -= 1
        unsubscribe()
      }
    },
  }
  readonly #streams = changeStreams(this.components)

  static async start(nodeCount: number, managerCount = 1): Promise<TestNode> {
    const node = new TestNode()
    await node.swarm.start(nodeCount)
    for (let number = 0; number < managerCount; number += 1) {
      node.swarm.updateNode(`n${number}`, ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
    }
    node.swarm.store.onCommit((commit) => {
      const events = commit.type === 'changes' ? commit.changes.map(swarmEvent) : []
      for (const event of events) if (event) node.events.emit(event)
    })
    return node
  }

  /** Opens a stream that the test reads by itself. */
  open({ isReadOnly = false, signal = new AbortController().signal } = {}) {
    return this.#streams({ isReadOnly, signal })
  }

  /** Opens a stream that is read as fast as possible. */
  async follow(t: ExecutionContext, { isReadOnly = false } = {}) {
    const [mirror, abort] = [new ChangeMirror(), new AbortController()]
    const read = async (): Promise<void> => {
      for await (const frame of this.open({ isReadOnly, signal: abort.signal })) mirror.apply(frame)
    }
    const ended = read()
    const close = (): Promise<void> => (abort.abort(), ended)
    t.teardown(close)
    await this.clock.advance(0)
    return Object.assign(mirror, { close })
  }

  /** Lets the swarm work, and then lets the feed report the result. */
  async settle(durationMs = 200): Promise<void> {
    await this.swarm.settle(durationMs)
    await this.clock.advance(Math.max(durationMs, COALESCE_MS))
  }

  async create(spec: ServiceSpec): Promise<string> {
    const id = this.swarm.createService(spec)
    await this.settle()
    return id
  }

  /** Reports a new status for one of a service's running tasks, and returns the task's ID. */
  report(serviceId: string, fields: Partial<TaskStatus>): string {
    const { id, nodeId, status } = defined(this.swarm.running(serviceId)[0], 'running task')
    this.swarm.write([{ type: 'observeTask', id, nodeId, status: { ...status, ...fields } }])
    return id
  }

  /** Returns what a feed that starts now would show. */
  async fromScratch(): Promise<ChangeMirror> {
    const mirror = new ChangeMirror()
    const options = { isReadOnly: false, signal: new AbortController().signal }
    for await (const frame of changeStreams(this.components)(options)) {
      mirror.apply(frame)
      break
    }
    return mirror
  }
}

async function nextFrame(frames: AsyncGenerator<ChangeFrame, void>): Promise<ChangeFrame> {
  return defined((await frames.next()).value ?? undefined, 'frame')
}

function objectsOf({ nodes, services, tasks }: ChangeMirror): unknown {
  return [nodes, services, tasks].map((table) => Object.fromEntries(table))
}

function withImage(spec: ServiceSpec, Image: string): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } } }
}

function withReplicas(spec: ServiceSpec, Replicas: number): ServiceSpec {
  return { ...spec, Mode: { Replicated: { Replicas } } }
}

test('the first frame holds everything except the environment', async (t) => {
  const node = await TestNode.start(2)
  const TaskTemplate = taskSpec({ ContainerSpec: { Image: 'web:1', Env: ['KEY=hunter2'] } })
  const Labels = { 'com.docker.stack.namespace': 'shop' }
  const id = await node.create(serviceSpec('web', 3, { TaskTemplate, Labels }))
  const { frames, nodes, services, tasks } = await node.follow(t)
  t.like(frames, [{ Reset: true, Source: { NodeID: 'n0', State: 'active', IsManager: true } }])
  t.like(frames[0]?.Status, { Nodes: '2/2 ready', Services: '1/1 converged' })
  t.like(nodes.get('n0'), { Name: 'host-n0', Role: 'manager', IsLeader: true })
  t.like(services.get(id), { Name: 'web', Stack: 'shop', RunningTasks: 3, DesiredTasks: 3 })
  t.is([...tasks.values()].filter(({ State }) => State === 'running').length, 3)
  t.false(JSON.stringify(frames).includes('hunter2'))
})

test('a burst of commits becomes one frame with only what changed', async (t) => {
  const node = await TestNode.start(2)
  const id = await node.create(serviceSpec('web', 3))
  const { frames } = await node.follow(t)
  node.report(id, { message: 'first' })
  const taskId = node.report(id, { message: 'second' })
  await node.clock.advance(COALESCE_MS)
  t.is(frames.length, 2)
  t.deepEqual(Object.keys(frames[1] ?? {}), ['Time', 'Freshness', 'Tasks'])
  t.like(frames[1]?.Tasks?.Put, [{ ID: taskId, Message: 'second' }])
  t.is(frames[1]?.Tasks?.Put?.length, 1)
})

test('a swarm that does not change gets only heartbeats, even with a problem', async (t) => {
  const node = await TestNode.start(2)
  const id = await node.create(serviceSpec('web', 1))
  // A timestamp in the future makes the start of the problem drift with the current time.
  node.report(id, { err: 'port 80 is closed', timestamp: '2999-01-01T00:00:00.000Z' })
  const mirror = await node.follow(t)
  t.deepEqual(mirror.problemKinds, ['task-problem'])
  await node.clock.advance(3 * HEARTBEAT_MS)
  t.deepEqual(
    mirror.frames.slice(1).map((frame) => Object.keys(frame).join()),
    Array.from({ length: 3 }, () => 'Time,Freshness'),
  )
})

test('incremental summaries always equal summaries built from scratch', async (t) => {
  const node = await TestNode.start(4)
  const { swarm } = node
  const random = seededRandom(5)
  const web = await node.create(serviceSpec('web', 3))
  await node.create(serviceSpec('agent', 1, { Mode: { Global: {} } }))
  await node.create(serviceSpec('job', 1, { Mode: { ReplicatedJob: { TotalCompletions: 2 } } }))
  const worker = (): string => `n${1 + random.integer(3)}`
  const steps = [
    () => swarm.updateService(web, (spec) => withReplicas(spec, 1 + random.integer(5))),
    () => swarm.updateService(web, (spec) => withImage(spec, `web:${random.integer(3)}`)),
    () => swarm.setAvailability(worker(), 'drain'),
    () => swarm.setAvailability(worker(), 'active'),
    () => swarm.updateNode(worker(), () => ({ status: { state: 'down', message: 'lost' } })),
    () =>
      swarm
        .running(web)
        .slice(0, 1)
        .forEach((task) => swarm.crashTask(task)),
  ]
  const mirror = await node.follow(t)
  for (let count = 0; count < 60; count += 1) {
    steps[random.integer(steps.length)]?.()
    for (const durationMs of [0, 10, 50]) {
      await node.settle(durationMs)
      t.deepEqual(objectsOf(mirror), objectsOf(await node.fromScratch()))
    }
  }
  swarm.write([{ type: 'remove', table: 'services', id: web }])
  await node.settle()
  t.false(mirror.services.has(web))
  t.deepEqual(objectsOf(mirror), objectsOf(await node.fromScratch()))
  t.is(mirror.frames.filter(({ Reset }) => Reset).length, 1)
})

test("a node's state reaches the counts and problems of the services it affects", async (t) => {
  const node = await TestNode.start(3)
  const Placement = { Constraints: ['node.id==n1'] }
  const web = await node.create(serviceSpec('web', 1, { TaskTemplate: taskSpec({ Placement }) }))
  node.swarm.setAvailability('n2', 'drain')
  const agent = await node.create(serviceSpec('agent', 1, { Mode: { Global: {} } }))
  const mirror = await node.follow(t)
  const states = (): string[] => mirror.problems.map(({ Subject, State }) => `${Subject} ${State}`)
  node.swarm.updateNode('n1', () => ({ status: { state: 'down', message: '' } }))
  await node.clock.advance(COALESCE_MS)
  t.like(mirror.services.get(web), { RunningTasks: 0, DesiredTasks: 1 })
  t.deepEqual(states(), ['host-n1 down', 'web 0/1'])
  node.swarm.setAvailability('n2', 'active')
  await node.clock.advance(COALESCE_MS)
  t.like(mirror.services.get(agent), { RunningTasks: 1, DesiredTasks: 2 })
  t.deepEqual(states(), ['host-n1 down', 'agent 1/2', 'web 0/1'])
})

test('a new image marks tasks as outdated, but scaling does not', async (t) => {
  const node = await TestNode.start(1)
  const id = await node.create(serviceSpec('web', 2))
  const { tasks } = await node.follow(t)
  const outdatedCount = async (change: (spec: ServiceSpec) => ServiceSpec): Promise<number> => {
    node.swarm.updateService(id, change)
    await node.settle(0)
    return [...tasks.values()].filter(({ IsOutdated }) => IsOutdated).length
  }
  t.is(await outdatedCount((spec) => withReplicas(spec, 3)), 0)
  t.is(await outdatedCount((spec) => withImage(spec, 'web:2')), 2)
})

test('a slow client gets the merged state in one frame', async (t) => {
  const node = await TestNode.start(2)
  const id = await node.create(serviceSpec('web', 1))
  const [fast, slow, frames] = [await node.follow(t), new ChangeMirror(), node.open()]
  slow.apply(await nextFrame(frames))
  for (const replicas of [5, 2, 8, 3]) {
    node.swarm.updateService(id, (spec) => withReplicas(spec, replicas))
    await node.settle()
  }
  slow.apply(await nextFrame(frames))
  t.deepEqual(objectsOf(slow), objectsOf(fast))
  t.is(slow.frames[1]?.Reset, undefined)
})

test('a client that has missed too many removals gets a reset', async (t) => {
  const node = await TestNode.start(1)
  const frames = node.open()
  await nextFrame(frames)
  const ids = Array.from({ length: MISSED_REMOVALS_MAX + 1 }, (_, number) => `t${number}`)
  for (const id of ids)
    node.swarm.write([{ type: 'create', table: 'tasks', object: taskDraft(id) }])
  await node.settle(0)
  for (const id of ids) node.swarm.write([{ type: 'remove', table: 'tasks', id }])
  await node.settle(0)
  t.like(await nextFrame(frames), { Reset: true, Tasks: undefined })
})

test('clients share one subscription, and nothing runs after the last disconnects', async (t) => {
  const node = await TestNode.start(1)
  const [first, second] = [await node.follow(t), await node.follow(t)]
  t.is(node.commitListenerCount, 1)
  await first.close()
  const id = await node.create(serviceSpec('web', 1))
  t.true(second.services.has(id))
  node.report(id, { message: 'still to be sent' })
  await second.close()
  t.deepEqual([node.commitListenerCount, node.clock.pendingTimers], [0, 0])
  t.true((await node.follow(t)).services.has(id))
})

test('a restored snapshot and a change of role reset the client', async (t) => {
  const node = await TestNode.start(1)
  const snapshot = await snapshotBytes(node.swarm.machine)
  await node.create(serviceSpec('web', 1))
  const mirror = await node.follow(t)
  await node.swarm.machine.restore(chunked(snapshot, 4096), node.swarm.store.index + 1)
  await node.settle(0)
  t.deepEqual([mirror.nodes.size, mirror.services.size, mirror.tasks.size], [1, 0, 0])
  node.status = { controlAvailable: false }
  await node.clock.advance(POLL_MS)
  t.like(mirror.frames.at(-1), { Reset: true, Source: { IsManager: false } })
  t.is(mirror.nodes.size, 1)
})

for (const state of ['inactive', 'pending', 'locked', 'error'] as const) {
  test(`a node in state ${state} shows only its source and status`, async (t) => {
    const node = await TestNode.start(1)
    await node.create(serviceSpec('web', 1))
    const mirror = await node.follow(t)
    node.status = { state, controlAvailable: false }
    await node.clock.advance(POLL_MS)
    const fields = ['Time', 'Freshness', 'Reset', 'Source', 'Status']
    t.deepEqual(Object.keys(mirror.frames.at(-1) ?? {}), fields)
    t.like(mirror.problems, [{ Kind: 'node-error', State: state }])
    await node.create(serviceSpec('hidden', 1))
    t.is(mirror.frames.length, 2)
    node.status = {}
    await node.clock.advance(POLL_MS)
    t.is(mirror.services.size, 2)
  })
}

test('a lost quorum arrives without a commit, with the age of the replica', async (t) => {
  const node = await TestNode.start(3, 3)
  const mirror = await node.follow(t)
  node.leaderId = undefined
  node.reachability = 'unreachable'
  node.freshness = { isCurrent: false, ageMs: 1_500.4 }
  await node.clock.advance(POLL_MS)
  t.deepEqual(mirror.problemKinds, ['quorum-lost'])
  t.deepEqual(mirror.latest('Freshness'), { IsCurrent: false, AgeMs: 1_500 })
  t.false(mirror.nodes.get('n0')?.IsLeader)
})

test('without a leader, unreachable nodes and their tasks are unknown', async (t) => {
  const node = await TestNode.start(3, 3)
  const id = await node.create(serviceSpec('web', 3))
  const mirror = await node.follow(t)
  node.reachability = 'unreachable'
  node.freshness = { isCurrent: false }
  await node.clock.advance(POLL_MS)
  t.like(
    [...mirror.nodes.values()],
    [{ State: 'ready' }, { State: 'unknown' }, { State: 'unknown' }],
  )
  t.like(mirror.services.get(id), { RunningTasks: 1, UnknownTasks: 2 })
  node.reachability = 'reachable'
  await node.clock.advance(POLL_MS)
  t.like(mirror.services.get(id), { RunningTasks: 3, UnknownTasks: undefined })
})

test('the end of a crash loop arrives without a commit', async (t) => {
  const node = await TestNode.start(1)
  const RestartPolicy = { Delay: 0 }
  const id = await node.create(serviceSpec('web', 1, { TaskTemplate: taskSpec({ RestartPolicy }) }))
  const mirror = await node.follow(t)
  for (let count = 0; count < 2; count += 1) {
    node.report(id, { state: 'failed', err: 'task: non-zero exit (1)', container: CONTAINER })
    await node.settle(2_000)
  }
  t.deepEqual(mirror.problemKinds, ['crash-loop'])
  await node.clock.advance(60_000)
  t.deepEqual(mirror.problemKinds, [])
})

test("a worker reports its replica's problems, but nothing about the quorum", async (t) => {
  const node = await TestNode.start(3, 3)
  node.status = { controlAvailable: false }
  node.reachability = 'unreachable'
  const Placement = { Constraints: ['node.labels.gpu==yes'] }
  await node.create(serviceSpec('web', 1, { TaskTemplate: taskSpec({ Placement }) }))
  const mirror = await node.follow(t)
  t.deepEqual(mirror.problemKinds, ['replicas-missing'])
  t.deepEqual(statusReport(node.components).Problems, [], '/skein/status stays local')
  node.leaderId = undefined
  await node.clock.advance(POLL_MS)
  t.deepEqual(mirror.problemKinds, ['no-leader', 'replicas-missing'])
  t.like(mirror.latest('Status'), {
    Leader: 'unknown',
    Nodes: 'unknown (3/3 ready at last contact)',
  })
})

test("read-only clients do not see a health check's output", async (t) => {
  const node = await TestNode.start(1)
  const id = await node.create(serviceSpec('web', 1))
  const [full, reader] = [await node.follow(t), await node.follow(t, { isReadOnly: true })]
  const taskId = node.report(id, { err: 'unhealthy container: hunter2' })
  await node.settle(0)
  t.regex(`${full.tasks.get(taskId)?.Err} ${full.problems[0]?.Reason}`, /hunter2.*hunter2/)
  t.is(reader.tasks.get(taskId)?.Err, `unhealthy container: ${HIDDEN}`)
  const late = await node.follow(t, { isReadOnly: true })
  t.false(JSON.stringify([reader.frames, late.frames]).includes('hunter2'))
})

test('fields of the wrong type in a report do not reach clients', async (t) => {
  const node = await TestNode.start(1)
  const id = await node.create(serviceSpec('web', 1))
  const fields = JSON.parse('{"health":{},"container":{"id":[],"exitCode":"x"}}') as TaskStatus
  const taskId = node.report(id, fields)
  const { tasks } = await node.follow(t)
  t.like(tasks.get(taskId), { Health: undefined, ContainerID: undefined, ExitCode: undefined })
})

test('an error while reading the state ends the stream instead of the daemon', async (t) => {
  const node = await TestNode.start(1)
  const frames = node.open()
  await nextFrame(frames)
  node.describe = () => {
    throw new SwarmError('INTERNAL', 'broken')
  }
  const failed = t.throwsAsync(frames.next(), { message: 'broken' })
  await node.clock.advance(POLL_MS)
  await failed
  t.is(node.clock.pendingTimers, 0)
})

test('events describe what changed, and leave out noise', async (t) => {
  const node = await TestNode.start(1)
  const mirror = await node.follow(t)
  const id = await node.create(serviceSpec('web', 1))
  node.swarm.updateService(id, (spec) => withReplicas(spec, 2))
  node.swarm.updateService(id, (spec) => withImage(spec, 'web:2@sha256:ab'))
  node.swarm.updateNode('n0', () => ({ advertiseHost: '127.0.0.9' }))
  node.swarm.setAvailability('n0', 'pause')
  const emit = (action: string, attributes: Record<string, string>): void =>
    node.events.emit({ type: 'container', action, id: 'c', attributes })
  const ofTask = { name: 'web.1', 'com.docker.swarm.task.id': 't' }
  for (const action of ['start', 'die', 'oom']) emit(action, ofTask)
  for (const action of ['exec_start: sh', 'health_status: healthy', 'die']) {
    emit(action, { name: 'tool', exitCode: '3' })
  }
  await node.settle(0)
  t.deepEqual(
    mirror.events.map(({ Name, Action, Detail }) => `${Name} ${Action}: ${Detail}`),
    [
      'web create: ',
      'web update: replicas 1 → 2',
      'web update: image web:1 → web:2',
      'host-n0 update: availability active → pause',
      'web.1 oom: out of memory',
      'tool die: exit code 3',
    ],
  )
})

test('the first frame has only the most recent events', async (t) => {
  const node = await TestNode.start(1)
  const names = Array.from({ length: EVENTS_MAX + 5 }, (_, number) => `v${number}`)
  for (const id of names) node.events.emit({ type: 'volume', action: 'create', id, attributes: {} })
  const { events } = await node.follow(t)
  t.deepEqual(
    events.map(({ Name }) => Name),
    names.slice(5),
  )
})

test('an image keeps its digest only if it has no tag', (t) => {
  t.is(shortImage('host:5000/web:1@sha256:ab'), 'host:5000/web:1')
  t.is(shortImage('host:5000/web@sha256:ab'), 'host:5000/web@sha256:ab')
  t.is(shortImage('sha256:ab'), 'sha256:ab')
})

test('a long task history follows the first frame', async (t) => {
  const node = await TestNode.start(1)
  const web = await node.create(serviceSpec('web', 1))
  const { meta: _meta, ...task } = defined(node.swarm.running(web)[0], 'running task')
  const ended = {
    ...task,
    desiredState: 'shutdown',
    status: { ...task.status, state: 'shutdown' },
  } as const
  const ids = Array.from({ length: RESET_HISTORY_MAX + 1 }, (_, index) =>
    `${index}`.padStart(25, '0'),
  )
  for (const id of ids)
    node.swarm.write([{ type: 'create', table: 'tasks', object: { ...ended, id } }])
  const { frames, tasks } = await node.follow(t)
  t.deepEqual(
    frames.map(({ HistoryFollows, Tasks }) => [HistoryFollows, Tasks?.Put?.length]),
    [
      [true, 1],
      [undefined, ids.length],
    ],
  )
  t.is(tasks.size, ids.length + 1)
})

test('a waiting standby is not among the tasks, and causes no problem of a stuck task', async (t) => {
  const node = await TestNode.start(2)
  const mirror = await node.follow(t)
  const id = await node.create(serviceSpec('db', 1, { Labels: { 'skein.standby': 'on' } }))
  t.is(node.swarm.store.list('tasks').length, 2)
  t.is(mirror.tasks.size, 1)
  t.like(mirror.services.get(id), { RunningTasks: 1, DesiredTasks: 1 })
  t.is(statusReport(node.components).Services, '1/1 converged')
})
