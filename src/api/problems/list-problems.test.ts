/** Follows problems from beginning to end, with the real control plane and simulated nodes. */
import test from 'ava'
import { wallTimeText } from '../../base/clock.ts'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { LEFT_MESSAGE } from '../../store/tables/nodes.ts'
import { limitationWarnings } from '../../control/commands/limitations.ts'
import { imageCopyLoop } from '../../control/image-copies/copy-loop.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { imageCopyId, type CopyState } from '../../store/tables/image-copies.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { HIDDEN } from '../../http/callers.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { redactError, redactReply } from '../access/reader-view.ts'
import { json } from '../../http/reply.ts'
import { taskJson } from '../services/task-json.ts'
import { listProblems, statusReport } from './list-problems.ts'
import type { Problem, ProblemCheck } from './problem.ts'
import type { ProblemSources } from './store-facts.ts'
import { STAND_INS } from '../testing/stand-ins.ts'
import { SwarmError } from '../../base/errors.ts'
import { networkFailures } from '../../node/network/network-failures.ts'

const HOUR_MS = 3_600_000
const EXIT = 'task: non-zero exit (1)'
const CONTAINER = { id: 'container', pid: 1 }

async function start(nodeCount = 1) {
  const swarm = new FakeSwarm()
  await swarm.start(nodeCount)
  swarm.updateNode('n0', ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  const status = { nodeId: 'n0', nodeAddress: '', error: '', remoteManagers: [] }
  const sources: ProblemSources = {
    features: [],
    pullPolicy: STAND_INS.pullPolicy,
    swarm: {
      status: () => ({ ...status, state: 'active', controlAvailable: true }),
      leaderId: () => 'n0',
      freshness: () => ({ isCurrent: true }),
      reachability: () => 'reachable',
    },
    clock: swarm.clock,
    context: () => ({ store: swarm.store }),
    describe: () => nodeDraft('n0').description,
  }
  const problems = (): Problem[] =>
    statusReport(sources).Problems.filter(({ Intended }) => !Intended)
  const kinds = (): string =>
    problems()
      .map(({ Kind }) => Kind)
      .join()
  /** Lets time pass, and returns every list of kinds that appeared. */
  const watch = async (durationMs: number, stepMs?: number): Promise<string[]> => {
    const seen = new Set([kinds()])
    swarm.afterEachStep.push(() => seen.add(kinds()))
    await swarm.settle(durationMs, stepMs)
    swarm.afterEachStep.pop()
    return [...seen]
  }
  /** Reports a new status for a running task, from a node whose clock is wrong by `skewMs`. */
  const report = (serviceId: string, fields: Partial<TaskStatus>, skewMs = 0): void => {
    const { id, nodeId, status: before } = defined(swarm.running(serviceId)[0], 'running task')
    const timestamp = wallTimeText(swarm.clock.wallMs() + skewMs)
    swarm.write([{ type: 'observeTask', id, nodeId, status: { ...before, timestamp, ...fields } }])
  }
  const crash = (serviceId: string, { err = EXIT, skewMs = 0 } = {}): void =>
    report(serviceId, { state: 'failed', err, container: CONTAINER }, skewMs)
  const create = async (spec: ServiceSpec): Promise<string> => {
    const id = swarm.createService(spec)
    await swarm.settle(200)
    return id
  }
  const crashTimes = async (serviceId: string, count: number, options = {}): Promise<void> => {
    for (let crashes = 0; crashes < count; crashes += 1) {
      crash(serviceId, options)
      await swarm.settle(200)
    }
  }
  return { swarm, sources, problems, kinds, watch, report, crash, crashTimes, create }
}

function withImage(spec: ServiceSpec, Image: string): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } } }
}

for (const PublishMode of ['ingress', 'host'] as const) {
  test(`a port in ${PublishMode} mode is reported until a node has its address`, async (t) => {
    const { swarm, create, problems } = await start()
    await create({
      ...serviceSpec('web'),
      Labels: { 'skein.publish': '192.0.2.0/24:81:80' },
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 81, PublishMode }] },
    })
    t.like(problems(), [{ Kind: 'port-unserved', Subject: 'web' }])
    t.regex(problems()[0]?.Reason ?? '', /^port 81\/tcp is not served: .* 192\.0\.2\.0\/24$/)
    swarm.updateNode('n0', ({ description }) => ({
      description: { ...description, addresses: ['192.0.2.7'] },
    }))
    t.deepEqual(problems(), [])
  })
}

test('two machines are not reported as a risk, but three with one manager are', async (t) => {
  t.deepEqual(statusReport((await start(2)).sources).Problems, [])
  t.like(statusReport((await start(3)).sources).Problems, [{ Kind: 'quorum-at-risk' }])
})

test('reasons and task errors name nodes, even one that has been removed', async (t) => {
  const { swarm, create, problems, report } = await start()
  const nodeId = 'abcde'.repeat(5)
  const { description, ...draft } = nodeDraft(nodeId)
  const object = { ...draft, description: { ...description, hostname: 'pump' } }
  const id = await create(serviceSpec('web'))
  swarm.write([{ type: 'create', table: 'nodes', object }])
  report(id, { err: `link to node ${nodeId}: timed out; see: skein logs agent.${nodeId}` })
  const expected = `link to node pump: timed out; see: skein logs agent.${nodeId}`
  const check = (): void => {
    t.is(problems().find(({ Subject }) => Subject === 'web')?.Reason, expected)
    t.is(taskJson(defined(swarm.running(id)[0], 'task'), swarm.store).Status.Err, expected)
  }
  check()
  const current = { nodeId, hostname: 'pump', volumes: ['data'] }
  const record = { id: 'record', serviceId: 'db', slot: 1, current, abandoned: [] }
  swarm.write([
    { type: 'create', table: 'slotVolumes', object: record },
    { type: 'remove', table: 'nodes', id: nodeId },
  ])
  check()
})

test("a namesake's ID stays in advice, and a host name is quoted once", async (t) => {
  const { swarm, sources } = await start()
  const [first, second, third] = ['a', 'b', 'c'].map((letter) => letter.repeat(25))
  for (const id of [first, second, third]) {
    const { description, ...draft } = nodeDraft(defined(id, 'ID'))
    const hostname = id === third ? 'back office' : 'till'
    const limitations = [{ isFailure: true, affects: [], message: 'x', advice: `see ${id}` }]
    const object = { ...draft, description: { ...description, hostname, limitations } }
    swarm.write([{ type: 'create', table: 'nodes', object }])
  }
  const advice = statusReport(sources).Problems.map(({ Advice }) => Advice)
  t.deepEqual(advice.filter((text) => text.startsWith('see ')).toSorted(), [
    "see 'back office'",
    `see ${first}`,
    `see ${second}`,
  ])
})

test('a node that has missed an update is reported until it has caught up', async (t) => {
  const { swarm, create, problems, kinds } = await start(2)
  const id = await create({ ...serviceSpec('agent'), Mode: { Global: {} } })
  swarm.unreachable.add('n1')
  await swarm.clock.advance(15_000)
  swarm.updateService(id, (spec) => ({ ...spec, TaskTemplate: taskSpec({ ForceUpdate: 1 }) }))
  await swarm.settle(300)
  t.is(kinds(), 'node-down,last-image-copy,update-outstanding')
  t.like(problems()[2], { Subject: 'agent', Reason: 'not yet updated on host-n1' })
  swarm.unreachable.clear()
  await swarm.settle(1_000)
  t.is(kinds(), '')
})

test('starting, scaling and updating a service reports nothing but missing replicas', async (t) => {
  const { swarm, watch, kinds } = await start()
  const id = swarm.createService(serviceSpec('web', 2))
  t.deepEqual(await watch(200), ['replicas-missing', ''])
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 4 } } }))
  t.deepEqual(await watch(200), ['replicas-missing', ''])
  for (const image of ['web:2', 'web:3', 'web:4']) {
    swarm.updateService(id, (spec) => withImage(spec, image))
    t.deepEqual(await watch(6_000), ['', 'replicas-missing'])
  }
  t.is(kinds(), '')
})

for (const Parallelism of [1, 2, 0]) {
  test(`a healthy update and rollback with parallelism ${Parallelism} name the awaited task`, async (t) => {
    const { swarm, problems } = await start()
    const config = { Parallelism }
    const id = swarm.createService(
      serviceSpec('web', 4, { UpdateConfig: config, RollbackConfig: config }),
    )
    t.like(problems(), [{ Kind: 'replicas-missing', AwaitedTask: undefined }])
    await swarm.settle(200)
    const awaited = new Set<string | undefined>()
    swarm.afterEachStep.push(() => {
      for (const { AwaitedTask } of problems()) awaited.add(AwaitedTask)
    })
    for (const isRollback of [false, true]) {
      awaited.clear()
      swarm.updateService(id, (spec) => withImage(spec, 'web:2'), isRollback)
      await swarm.settle(10_000)
      t.false(awaited.has(undefined))
      t.true(awaited.size >= (Parallelism === 0 ? 1 : 4 / Parallelism))
    }
  })
}

test('an update whose tasks fail awaits none, and does not hide the missing replicas', async (t) => {
  const { swarm, problems, create } = await start()
  swarm.behaviours.set('absent:1', 'reject')
  for (const FailureAction of ['continue', 'pause'] as const) {
    const Labels = { 'skein.download-first': 'off' }
    const id = await create(
      serviceSpec(FailureAction, 1, { Labels, UpdateConfig: { FailureAction } }),
    )
    swarm.updateService(id, (spec) => withImage(spec, 'absent:1'))
  }
  await swarm.settle(2_000)
  const missing = { Kind: 'replicas-missing', State: '0/1', AwaitedTask: undefined }
  t.like(problems(), [missing, { Kind: 'rollout-failed', Subject: 'pause' }, missing])
})

test('an update that cannot get its image is a problem, although the old task runs', async (t) => {
  const { swarm, problems, watch, create } = await start()
  swarm.behaviours.set('absent:1', 'reject')
  const id = await create(serviceSpec('web', 1, { UpdateConfig: { FailureAction: 'continue' } }))
  swarm.updateService(id, (spec) => withImage(spec, 'absent:1'))
  await swarm.settle(2_000)
  t.deepEqual(await watch(12_000), ['task-problem'])
  t.like(problems(), [{ State: '1/1' }])
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(2_000)
  t.deepEqual(problems(), [])
})

for (const skewMs of [0, -HOUR_MS, HOUR_MS]) {
  test(`a crash loop lasts until a task stays up, with a clock that is off by ${skewMs} ms`, async (t) => {
    const { swarm, problems, kinds, watch, report, crash, crashTimes, create } = await start()
    const id = await create(serviceSpec('web'))
    await crashTimes(id, 1, { skewMs })
    t.is(kinds(), '', 'one crash is not a loop')
    await crashTimes(id, 2, { skewMs })
    for (let crashes = 0; crashes < 8; crashes += 1) {
      crash(id, { skewMs })
      t.deepEqual(await watch(1_000), ['crash-loop'])
    }
    report(id, { message: 'up' }, skewMs)
    const Reason = `keeps restarting; last error: ${EXIT}`
    t.like(problems(), [{ SubjectID: id, State: '1/1', Reason, Advice: 'skein logs web' }])
    t.true(Date.parse(problems()[0]?.Since ?? '') <= swarm.clock.wallMs())
    await swarm.clock.advance(25_000)
    t.is(kinds(), 'crash-loop')
    await swarm.clock.advance(5_000)
    t.is(kinds(), '')
  })
}

test('a slow crash loop lasts between its crashes, and rare crashes are not a loop', async (t) => {
  const { swarm, kinds, crashTimes, create } = await start()
  const id = await create(serviceSpec('web'))
  const kindsBeforeCrashes = async (lifetimeMs: number): Promise<string[]> => {
    const seen = []
    for (let crashes = 0; crashes < 3; crashes += 1) {
      await crashTimes(id, 1)
      await swarm.clock.advance(lifetimeMs)
      seen.push(kinds())
    }
    return seen
  }
  t.is((await kindsBeforeCrashes(120_000)).at(-1), 'crash-loop')
  t.deepEqual(await kindsBeforeCrashes(600_000), ['', '', ''])
  await crashTimes(id, 1)
  t.is(kinds(), '')
})

test('a crash loop is found even if the swarm keeps only one ended task', async (t) => {
  const { swarm, kinds, crashTimes, create } = await start()
  const { meta, ...cluster } = defined(swarm.store.cluster(), 'cluster')
  const object = {
    ...cluster,
    spec: { Name: 'default', Orchestration: { TaskHistoryRetentionLimit: 1 } },
  }
  swarm.write([{ type: 'update', table: 'cluster', object, version: meta.version }])
  const id = await create(serviceSpec('web'))
  await crashTimes(id, 3)
  t.is(swarm.tasks(id).length, 2)
  t.is(kinds(), 'crash-loop')
})

test('tasks that are rejected, or no longer restarted, are missing replicas', async (t) => {
  const { swarm, problems, watch, crashTimes, create } = await start()
  swarm.behaviours.set('absent:1', 'reject')
  const TaskTemplate = taskSpec({ RestartPolicy: { MaxAttempts: 2 } })
  const id = await create(serviceSpec('web', 1, { TaskTemplate }))
  await crashTimes(id, 3)
  const Reason = `restarts have stopped; last error: ${EXIT}`
  t.like(problems(), [{ Kind: 'replicas-missing', Reason }])
  swarm.createService(withImage(serviceSpec('api'), 'absent:1'))
  t.deepEqual(await watch(20_000), ['replicas-missing,replicas-missing'])
})

test('a job has failed once it is out of attempts, and until it runs again', async (t) => {
  const { swarm, problems, kinds, report, crashTimes, create } = await start()
  const TaskTemplate = taskSpec({ RestartPolicy: { Condition: 'on-failure', MaxAttempts: 2 } })
  const id = await create(serviceSpec('import', 1, { TaskTemplate, Mode: { ReplicatedJob: {} } }))
  await crashTimes(id, 2)
  t.is(kinds(), 'crash-loop')
  const Since = wallTimeText(swarm.clock.wallMs())
  await crashTimes(id, 1)
  t.like(problems(), [{ Kind: 'job-failed', Reason: EXIT, Advice: 'skein logs import', Since }])
  swarm.updateService(id, (spec) => spec)
  await swarm.settle(200)
  t.is(kinds(), '')
  report(id, { state: 'complete' })
  await swarm.settle(200)
  t.is(kinds(), '')
})

for (const FailureAction of ['pause', 'rollback'] as const) {
  test(`a rollout that fails with action ${FailureAction} is reported until the next update`, async (t) => {
    const { swarm, sources, kinds, watch, create } = await start()
    swarm.behaviours.set('bad:1', 'fail')
    const id = await create(
      serviceSpec('web', 2, { UpdateConfig: { Parallelism: 1, FailureAction } }),
    )
    swarm.updateService(id, (spec) => withImage(spec, 'bad:1'))
    await swarm.settle(500)
    for (const seen of await watch(40_000, 100)) t.regex(seen, /rollout-failed/)
    t.is(kinds(), FailureAction === 'pause' ? 'rollout-failed,crash-loop' : 'rollout-failed')
    t.is(statusReport(sources).Services, `${FailureAction === 'pause' ? 0 : 1}/1 converged`)
    swarm.updateService(id, (spec) => withImage(spec, 'web:1'))
    await swarm.settle(40_000, 100)
    t.is(kinds(), '')
  })
}

test('a paused update shows the error of the task that failed', async (t) => {
  const { swarm, problems, crashTimes, create } = await start()
  const id = await create(serviceSpec('web'))
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(500)
  await crashTimes(id, 1)
  t.regex(problems()[0]?.Reason ?? '', /^update paused due to [\w ]+: task: non-zero exit \(1\)$/)
  await crashTimes(id, 8)
  t.regex(problems()[0]?.Reason ?? '', /^update paused due to [\w ]+; last error: task: non-zero/)
})

test('a rollback that a user requested is not a problem', async (t) => {
  const { swarm, watch, create } = await start()
  const id = await create(serviceSpec('web', 1, { UpdateConfig: { FailureAction: 'rollback' } }))
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(6_000)
  swarm.updateService(id, (spec) => spec, true)
  t.deepEqual(await watch(6_000), ['', 'replicas-missing'])
  t.is(swarm.service(id).updateStatus?.state, 'rollback_completed')
})

test("a health check's output is masked for read-only users and webhooks", async (t) => {
  const { sources, problems, crashTimes, create } = await start()
  const id = await create(serviceSpec('web'))
  await crashTimes(id, 3, { err: 'task: unhealthy container: PASSWORD=hunter2' })
  const reason = problems()[0]?.Reason ?? ''
  t.regex(reason, /hunter2$/)
  t.is(redactError(reason), `keeps restarting; last error: task: unhealthy container: ${HIDDEN}`)
  const reply = redactReply({ user: 'ann', access: 'read' }, json(statusReport(sources)))
  t.regex(JSON.stringify(reply), /unhealthy container/)
  t.notRegex(JSON.stringify(reply), /hunter2/)
})

test('a nearly full disk remains the same problem when it stops its node', async (t) => {
  const { swarm, problems, kinds } = await start(2)
  swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, isLowOnDisk: true },
  }))
  t.like(problems(), [{ Kind: 'disk-nearly-full', SubjectID: 'n1', Subject: 'host-n1' }])
  t.regex(problems()[0]?.Advice ?? '', /files that are not Skein's/)
  swarm.outages.set('n1', 'raft log: the disk is full')
  swarm.unreachable.add('n1')
  await swarm.settle(60_000)
  t.is(kinds(), 'node-down,disk-nearly-full')
  t.regex(problems()[0]?.Advice ?? '', /^free disk space on the node; /)
})

test('a node that has left is advised to join again, because it is still running', async (t) => {
  const { swarm, problems } = await start(2)
  swarm.updateNode('n1', () => ({ status: { state: 'down', message: LEFT_MESSAGE } }))
  t.is(
    problems()[0]?.Advice,
    'to use the machine again, join it as a new node; to remove this entry: skein machine rm --gone host-n1',
  )
})

test('a cloned node is a problem on a manager, and on the node itself', async (t) => {
  const { sources, problems, kinds } = await start(2)
  const duplicateAddresses = ['192.0.2.1', '192.0.2.2']
  const linkState = (id: string) => (id === 'n1' ? { duplicateAddresses } : {})
  Object.assign(sources.swarm, { linkState })
  t.like(problems(), [{ Kind: 'node-cloned', SubjectID: 'n1' }])
  t.regex(problems()[0]?.Reason ?? '', /at 192\.0\.2\.1 and 192\.0\.2\.2/)
  const status = { ...sources.swarm.status(), nodeId: 'n1', controlAvailable: false }
  Object.assign(sources.swarm, { status: () => status })
  t.is(kinds(), 'node-cloned')
})

test('a lost quorum names only the stopped work that the swarm has', async (t) => {
  const { swarm, sources, problems, create } = await start(2)
  swarm.updateNode('n1', ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  const reachability = (id: string) => (id === 'n0' ? 'reachable' : 'unreachable')
  Object.assign(sources.swarm, { reachability, leaderId: () => undefined })
  const reason = (): string => problems().find(({ Kind }) => Kind === 'quorum-lost')?.Reason ?? ''
  t.regex(reason(), /cannot be changed from here$/)
  const Labels = { 'skein.schedule': '0 3 * * *' }
  await create({ ...serviceSpec('nightly'), Labels, Mode: { ReplicatedJob: {} } })
  t.regex(reason(), /from here; scheduled jobs have stopped/)
  const spec = { Name: 'shop', Source: '/media/shop', Schedule: '', Timezone: '' }
  const sealed = { id: 'shop', keyId: 'key', box: new Uint8Array(1) }
  const status = { answered: 0, revision: 0, failed: [] }
  const object = { ...sealed, spec, revision: 1, request: { serial: 0 }, status }
  swarm.write([{ type: 'create', table: 'channels', object } as unknown as Action])
  t.regex(reason(), /from here; scheduled jobs and updates from channels have stopped/)
})

test("invalid identities come from a node's report, and from this node's own state", async (t) => {
  const { swarm, sources, problems } = await start(2)
  const identityProblem = 'the SPIFFE identity /web has expired'
  for (const id of ['n0', 'n1']) {
    swarm.updateNode(id, ({ description }) => ({
      description: { ...description, identityProblem },
    }))
  }
  const expected = { Kind: 'identity-invalid', SubjectID: 'n1', Reason: identityProblem }
  t.is(problems().length, 1)
  t.like(problems(), [expected])
  Object.assign(sources, { features: [{ describeNode: () => ({ identityProblem }) }] })
  t.like(problems(), [{ ...expected, SubjectID: 'n0' }, expected])
})

const NO_MEMORY_LIMITS: Limitation = {
  affects: ['memory-limit'],
  message: 'memory limits are not enforced',
  advice: 'enable them',
}

/** Starts two nodes, of which `n1` reports `limitations`. */
async function startLimited(...limitations: readonly Limitation[]) {
  const started = await start(2)
  started.swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, limitations },
  }))
  return started
}

function cappedSpec(name: string, nodeId: string): ServiceSpec {
  const Placement = { Constraints: [`node.id==${nodeId}`] }
  const TaskTemplate = { ...taskSpec(), Placement, Resources: { Limits: { MemoryBytes: 1e7 } } }
  return { ...serviceSpec(name), TaskTemplate }
}

test('a limitation is a problem only while a task on its node needs the feature', async (t) => {
  const { swarm, sources, problems, create } = await startLimited(NO_MEMORY_LIMITS)
  const [elsewhere, capped] = [cappedSpec('elsewhere', 'n0'), cappedSpec('db', 'n1')]
  for (const spec of [{ ...serviceSpec('plain'), Mode: { Global: {} } }, elsewhere]) {
    t.deepEqual(limitationWarnings(swarm.store, spec), [])
    await create(spec)
  }
  t.deepEqual(problems(), [])

  t.deepEqual(limitationWarnings(swarm.store, capped), [
    'node host-n1: memory limits are not enforced; enable them',
  ])
  await create(capped)
  const Reason = 'memory limits are not enforced (affects db)'
  const expected = [{ Kind: 'node-limited', SubjectID: 'n1', Reason, Advice: 'enable them' }]
  t.like(problems(), expected)
  const status = { ...sources.swarm.status(), nodeId: 'n1', controlAvailable: false }
  const describe = () => ({ ...sources.describe(), limitations: [NO_MEMORY_LIMITS] })
  const worker = { ...sources, describe, swarm: { ...sources.swarm, status: () => status } }
  t.like(statusReport(worker).Problems, expected)

  swarm.updateNode('n1', ({ spec }) => ({ spec: { ...spec, Availability: 'drain' } }))
  await swarm.settle(1_000)
  t.false(problems().some(({ Kind }) => Kind === 'node-limited'))
  t.deepEqual(limitationWarnings(swarm.store, capped), [])
})

test('a loop that keeps failing on another node is a problem, unless the report is malformed', async (t) => {
  const { swarm, problems } = await start(2)
  const report = (failingLoops: unknown): void =>
    swarm.updateNode('n1', ({ description }) => ({
      description: { ...description, failingLoops: failingLoops as never },
    }))
  report([{ name: 'volume reports', error: 'the disk is full' }])
  const Reason = 'the loop for volume reports keeps failing: the disk is full'
  t.like(problems(), [{ Kind: 'loop-failing', SubjectID: 'n1', Reason }])
  for (const value of [[], null, 'text', [null], [{ name: 1 }]]) {
    report(value)
    t.deepEqual(problems(), [])
  }
})

test('a node shows its own failing loops, whatever it has been able to store', async (t) => {
  const { swarm, sources } = await start(2)
  const failing = [{ name: 'leader start-up', error: 'timed out' }]
  swarm.updateNode('n0', ({ description }) => ({
    description: { ...description, failingLoops: [{ name: 'outdated', error: '' }] },
    status: { state: 'down', message: '' },
  }))
  const context = () => ({ store: swarm.store, failingLoops: () => failing })
  for (const controlAvailable of [true, false]) {
    const status = () => ({ ...sources.swarm.status(), controlAvailable })
    const { Problems } = statusReport({ ...sources, context, swarm: { ...sources.swarm, status } })
    const reasons = Problems.flatMap(({ Kind, Reason }) => (Kind === 'loop-failing' ? Reason : []))
    t.deepEqual(reasons, ['the loop for leader start-up keeps failing: timed out'])
  }
  const failure = new SwarmError('STORAGE_FULL', 'the disk is full')
  const status = () => ({
    ...sources.swarm.status(),
    controlAvailable: false,
    failure,
    error: failure.message,
  })
  const { Problems } = statusReport({ ...sources, context, swarm: { ...sources.swarm, status } })
  t.deepEqual(
    Problems.map(({ Kind }) => Kind),
    ['node-error', 'disk-nearly-full'],
  )
})

test('a limitation of published ports counts on a node without a task', async (t) => {
  const { kinds, create } = await startLimited({
    ...NO_MEMORY_LIMITS,
    affects: ['published-ports'],
  })
  const port = { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080 } as const
  const Ports = [{ ...port, PublishedPort: 8081, PublishMode: 'host' } as const]
  await create({ ...cappedSpec('direct', 'n0'), EndpointSpec: { Ports } })
  t.is(kinds(), '')
  await create({ ...cappedSpec('web', 'n0'), EndpointSpec: { Ports: [port] } })
  t.is(kinds(), 'node-limited')
})

test('an expected limitation causes a warning and an intended problem', async (t) => {
  const { swarm, sources, create } = await startLimited({ ...NO_MEMORY_LIMITS, isExpected: true })
  t.is(limitationWarnings(swarm.store, cappedSpec('db', 'n1')).length, 1)
  await create(cappedSpec('db', 'n1'))
  t.like(statusReport(sources).Problems.at(-1), { Kind: 'node-limited', Intended: true })
})

test("a node's malformed limitations are ignored", async (t) => {
  const { kinds, create } = await startLimited(JSON.parse('{"affects":7}') as Limitation)
  await create(cappedSpec('db', 'n1'))
  t.is(kinds(), '')
})

const DIGEST = `sha256:${'a'.repeat(64)}`

/** Starts a service, by default on `n0`. `reportCopy` sets the state of all requested copies. */
async function startWithImage(template: Partial<TaskSpec> = {}, nodeCount = 2) {
  const started = await start(nodeCount)
  const { swarm, create } = started
  const { store, clock } = swarm
  testLoops({ store, clock }).add(
    imageCopyLoop({ store, proposer: swarm, clock, log: silentLogger }),
  )
  const TaskTemplate = {
    ContainerSpec: { Image: `web:1@${DIGEST}` },
    Placement: { Constraints: ['node.id==n0'] },
    ...template,
  }
  const serviceId = await create(serviceSpec('web', 1, { TaskTemplate }))
  const reportCopy = (state: CopyState, message = ''): void => {
    for (const { id, nodeId } of store.list('imageCopies')) {
      swarm.write([{ type: 'observeCopy', id, nodeId, state, message }])
    }
  }
  return { ...started, serviceId, reportCopy }
}

test('the last copy of an image is reported only if no second copy is in transit', async (t) => {
  const { swarm, serviceId, problems, kinds, watch, crash, reportCopy } = await startWithImage()
  t.deepEqual(await watch(5_000), [''])
  reportCopy('full', 'no space')
  const Reason =
    'the image of web is in no registry and is on one node only, host-n0 (host-n1 has no disk space)'
  t.like(problems(), [{ Kind: 'last-image-copy', SubjectID: DIGEST, Subject: 'web:1', Reason }])
  crash(serviceId)
  for (const seen of await watch(200)) t.regex(seen, /^last-image-copy/)
  reportCopy('present')
  t.is(kinds(), '')
  swarm.unreachable.add('n1')
  await swarm.settle(60_000)
  t.is(kinds(), 'node-down,last-image-copy')
})

test('a copy that has not arrived after ten minutes no longer counts', async (t) => {
  const { swarm, kinds } = await startWithImage()
  await swarm.settle(5_000)
  t.is(kinds(), '')
  await swarm.clock.advance(10 * 60_000)
  t.is(kinds(), 'last-image-copy')
})

test('a failed copy is not reported just after its request, or after a load', async (t) => {
  const { swarm, kinds, reportCopy } = await startWithImage()
  await swarm.settle(5_000)
  reportCopy('wanted', 'no peer can be reached')
  t.is(kinds(), '')
  await swarm.clock.advance(60_000)
  t.is(kinds(), 'last-image-copy')
  const object = { id: 'w', name: 'w', nodeId: 'n0', digest: DIGEST, platforms: [], generation: 1 }
  swarm.write([{ type: 'create', table: 'imageNames', object }], wallTimeText(swarm.clock.wallMs()))
  t.is(kinds(), '')
  await swarm.clock.advance(60_000)
  t.is(kinds(), 'last-image-copy')
})

for (const message of ['', 'the link broke']) {
  test(`a slow copy ${message ? 'that failed once ' : ''}is reported only if it stalls`, async (t) => {
    const { swarm, sources, kinds, reportCopy } = await startWithImage()
    const fetch = { doneBytes: 0, totalBytes: 100, nodeIds: [], registry: undefined }
    let queries = 0
    const remote = (_: string, images: readonly string[]) => {
      queries += 1
      return Promise.resolve(new Map(images.map((image) => [image, fetch])))
    }
    const kindsAfter = async (minutes: number, bytes: number): Promise<string> => {
      await swarm.clock.advance(minutes * 60_000)
      fetch.doneBytes += bytes
      await listProblems({ ...sources, images: { fetches: { remote } as never } })
      return kinds()
    }
    await swarm.settle(5_000)
    reportCopy('wanted', message)
    t.is(await kindsAfter(0, 1), '')
    t.is(queries, 0)
    t.is(await kindsAfter(10, 1), '')
    t.is(await kindsAfter(10, 1), '')
    t.is(await kindsAfter(1, 0), '')
    t.is(await kindsAfter(2, 0), 'last-image-copy')
    t.is(await kindsAfter(1, 1), '')
  })
}

test('progress that arrives after a report counts for the next one', async (t) => {
  const { swarm, sources, kinds, reportCopy } = await startWithImage()
  const answer = Promise.withResolvers<void>()
  const remote = async (_: string, images: readonly string[]) => {
    await answer.promise
    return new Map(images.map((image) => [image, { doneBytes: 1 }]))
  }
  await swarm.settle(5_000)
  reportCopy('wanted', '')
  await swarm.clock.advance(10 * 60_000)
  const report = listProblems({ ...sources, images: { fetches: { remote } as never } })
  await swarm.clock.advance(2_000)
  await report
  t.is(kinds(), 'last-image-copy')
  answer.resolve()
  await swarm.clock.advance(0)
  t.is(kinds(), '')
})

const ON_WORKER = { Placement: { Constraints: ['node.id==n1'] } }

for (const nodeCount of [2, 3]) {
  test(`the problem continues if the only one of ${nodeCount} nodes with the image is removed`, async (t) => {
    const { swarm, serviceId, problems, kinds, watch, reportCopy } = await startWithImage(
      ON_WORKER,
      nodeCount,
    )
    await swarm.settle(5_000)
    reportCopy('full', 'no space')
    const problem = { Kind: 'last-image-copy', SubjectID: DIGEST }
    t.like(problems(), [{ ...problem, State: 'at risk' }])
    swarm.write([{ type: 'remove', table: 'nodes', id: 'n1' }])
    for (const seen of await watch(5_000)) t.regex(seen, /^last-image-copy/)
    swarm.updateService(serviceId, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
    await swarm.settle(5_000)
    const Reason = 'the image of web is in no registry and no node is known to have it'
    t.like(problems(), [{ ...problem, State: 'missing', Reason }])
    t.regex(problems()[0]?.Advice ?? '', /skein image load/)
    reportCopy('present')
    t.notRegex(kinds(), /last-image-copy/)
  })
}

test('an image that no node has used or failed to fetch is not reported as missing', async (t) => {
  const { swarm, watch } = await startWithImage({ Placement: { Constraints: ['node.id==n9'] } })
  t.deepEqual(await watch(5_000), ['replicas-missing'])
  const image = `web:1@${DIGEST}`
  const id = imageCopyId('n1', image)
  const object = { id, nodeId: 'n1', image, state: 'wanted', message: '' } as const
  swarm.write([{ type: 'create', table: 'imageCopies', object }])
  t.deepEqual(await watch(5_000), ['replicas-missing'])
})

test('the last copy is reported if no other node supports the platform of the image', async (t) => {
  const { swarm, kinds } = await startWithImage({ ImagePlatforms: [{ OS: 'linux' }] })
  swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, platform: { ...description.platform, os: 'windows' } },
  }))
  t.is(kinds(), 'last-image-copy')
})

test('an image that a registry can supply again has no last copy', async (t) => {
  const fromRegistry = { ContainerSpec: { Image: `registry.example/web:1@${DIGEST}` } }
  for (const template of [{ ImageLookup: 'hub' } as const, fromRegistry]) {
    const { swarm, kinds, reportCopy } = await startWithImage(template)
    await swarm.settle(5_000)
    reportCopy('full', 'no space')
    t.is(kinds(), '')
  }
})

function checkFinding(Kind: string): ProblemCheck {
  const problem = { Kind, SubjectID: 'a', Subject: 'a', State: '', Reason: '', Advice: '' }
  return { kinds: [Kind], load: () => Promise.resolve(() => [problem]) }
}

function brokenCheck(): never {
  throw new TypeError('a bug')
}

test("a feature's check that fails is a problem, and does not hide other problems", async (t) => {
  const { sources } = await start()
  const checks: ProblemCheck[] = [
    { kinds: ['unloaded'], load: () => Promise.reject(new Error('no such module')) },
    { kinds: ['broken'], load: () => Promise.resolve(brokenCheck) },
    checkFinding('effect'),
    { ...checkFinding('cause'), isCause: true },
  ]
  const found = await listProblems({
    ...sources,
    features: checks.map((problems) => ({ problems })),
  })
  t.like(
    found.filter(({ Intended }) => !Intended),
    [
      { Kind: 'cause' },
      { Kind: 'check-failing', SubjectID: 'unloaded', Reason: 'no such module' },
      { Kind: 'check-failing', SubjectID: 'broken', Reason: 'a bug' },
      { Kind: 'effect' },
    ],
  )
})

test('a port that a node does not serve is a problem of that service alone', async (t) => {
  const { swarm, problems, create } = await start(2)
  const publishing = (name: string, PublishedPort: number): ServiceSpec => ({
    ...cappedSpec(name, 'n0'),
    EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort }] },
  })
  const id = await create(publishing('web', 8080))
  await create(publishing('api', 8081))
  const failures = networkFailures({
    servers: ['', '/ipv6'].map((suffix) => ({ id: `${id}/tcp/8080${suffix}`, message: 'in use' })),
    dns: ['no task on this node needs it'],
  })
  const limitations = Object.values(failures).filter((failure) => failure !== undefined)
  swarm.updateNode('n1', ({ description }) => ({ description: { ...description, limitations } }))
  const Reason = 'a published port is not served: in use (affects web)'
  t.like(problems(), [{ Kind: 'node-degraded', SubjectID: 'n1', Reason }])
  t.deepEqual(limitationWarnings(swarm.store, publishing('other', 8082)), [])
})

for (const fault of ['plane', 'dns', 'oldRules'] as const) {
  test(`the network fault "${fault}" is a problem once the node has a task`, async (t) => {
    const { swarm, problems, create } = await start(2)
    const limitations = Object.values(networkFailures({ [fault]: ['refused'] })).flatMap(
      (failure) => failure ?? [],
    )
    swarm.updateNode('n1', ({ description }) => ({ description: { ...description, limitations } }))
    t.deepEqual(problems(), [])
    await create(cappedSpec('web', 'n1'))
    t.like(problems(), [{ Kind: 'node-degraded', SubjectID: 'n1' }])
    t.regex(problems()[0]?.Reason ?? '', /: refused \(affects web\)$/)
  })
}

test('a failure that concerns no service is always a problem', async (t) => {
  const { problems } = await startLimited({ ...NO_MEMORY_LIMITS, isFailure: true, affects: [] })
  t.like(problems(), [{ Kind: 'node-degraded', Reason: NO_MEMORY_LIMITS.message }])
})

test('a node reports its own failures even if it cannot update its record', async (t) => {
  const failure = { ...NO_MEMORY_LIMITS, isFailure: true, affects: [] } as const
  const { swarm, sources } = await startLimited(failure)
  const reasons = (controlAvailable: boolean, ...limitations: readonly Limitation[]): string[] => {
    const status = () => ({ ...sources.swarm.status(), nodeId: 'n1', controlAvailable })
    const { Problems } = statusReport({
      ...sources,
      swarm: { ...sources.swarm, status, leaderId: () => undefined },
      describe: () => ({ ...sources.describe(), limitations }),
    })
    return Problems.flatMap(({ Kind, Reason }) => (Kind === 'node-degraded' ? Reason : []))
  }
  for (const state of ['ready', 'down'] as const) {
    swarm.updateNode('n1', () => ({ status: { state, message: '' } }))
    for (const isManager of [true, false]) {
      t.deepEqual(reasons(isManager), [])
      t.deepEqual(reasons(isManager, { ...failure, message: 'new' }), ['new'])
    }
  }
})

test('a node that has lost contact or is behind does not report a healthy swarm', async (t) => {
  const { swarm, sources } = await start(2)
  const found = (changes: Partial<ProblemSources['swarm']>, unconfirmed?: Map<string, string>) =>
    statusReport({ ...sources, swarm: { ...sources.swarm, ...changes } }, unconfirmed)
      .Problems.flatMap(({ Intended, Kind, SubjectID }) => (Intended ? [] : `${Kind} ${SubjectID}`))
      .join()
  t.is(
    found({ reachability: (id) => (id === 'n0' ? 'reachable' : 'unknown') }),
    'node-unconfirmed n1',
  )
  t.is(found({ freshness: () => ({ isCurrent: false }) }), 'node-unconfirmed n0')
  t.is(found({}, new Map([['n1', 'no answer']])), 'node-unconfirmed n1')

  const status = () => ({ ...sources.swarm.status(), nodeId: 'n1', controlAvailable: false })
  t.is(found({ status }), '')
  t.is(found({ status, leaderId: () => undefined }), 'no-leader managers')
  t.is(found({ status, reachability: () => 'unreachable' }), 'no-leader managers')
  t.is(found({ status, freshness: () => ({ isCurrent: false }) }), 'node-unconfirmed n1')
  t.is(found({ status }, new Map([['n1', 'no answer']])), 'node-unconfirmed n1')
  swarm.updateNode('n1', () => ({ status: { state: 'down', message: '' } }))
  t.is(found({ status }), 'node-down n1')
})

test('a drained node is not called empty while its replica waits for a download', async (t) => {
  const { swarm, sources, create } = await start(2)
  const id = await create(serviceSpec('web'))
  const { nodeId, spec } = defined(swarm.running(id)[0], 'running task')
  const reason = () => statusReport(sources).Problems.find(({ State }) => State === 'drain')?.Reason
  swarm.behaviours.set(spec.ContainerSpec.Image, 'wait')
  swarm.setAvailability(nodeId, 'drain')
  await swarm.settle()
  t.is(
    reason(),
    'the node is being drained; keep it up until its tasks have stopped ' +
      '(web.1: waiting for its node to prepare it, while the previous task still runs)',
  )
  swarm.behaviours.clear()
  await swarm.settle()
  t.is(reason(), 'the node is drained, so it runs no tasks')
})

test('a drained node is not called empty while a container is still stopping', async (t) => {
  const { swarm, sources, create } = await start(2)
  const id = await create(serviceSpec('web'))
  const { nodeId, spec } = defined(swarm.running(id)[0], 'running task')
  swarm.behaviours.set(spec.ContainerSpec.Image, 'hang')
  swarm.setAvailability(nodeId, 'drain')
  await swarm.settle()
  t.is(
    statusReport(sources).Problems.find(({ State }) => State === 'drain')?.Reason,
    'the node is being drained; keep it up until its tasks have stopped',
  )
})
