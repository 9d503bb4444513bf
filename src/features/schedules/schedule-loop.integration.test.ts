/** Tests scheduled jobs against the real store and control loop, with a wall clock that jumps. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { serviceHealth } from '../../api/problems/service-problems.ts'
import { serviceFacts } from '../../api/problems/store-facts.ts'
import { at } from '../../base/assert.ts'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { formatForLabels, invalidLabels } from '../../store/specs/service-labels.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { JobRun, TimeSpan } from '../../store/tables/schedule-status.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import { runJob } from '../../control/commands/job-commands.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { parseCron } from '../../formats/cron.ts'
import { scheduleLoop } from './feature.ts'
import { SPANS_MAX, withSpan } from './handled-times.ts'

// Loaded in advance, so that the loop starts at the same virtual time in every run.
await import('./schedule-loop.ts')

const MINUTE_MS = 60_000
const START = '2026-06-01T00:00:30Z'
const EVERY_MINUTE = { 'skein.schedule': '* * * * *' }
const NIGHTLY = { 'skein.schedule': '0 3 * * *' }

/** A swarm with one job. */
class World {
  readonly swarm: FakeSwarm
  /** The scheduled time of every run that has started. */
  readonly started: string[] = []
  id = ''
  /** A node's response about a task that the store shows as running. */
  isRunning = (): Promise<boolean> => Promise.resolve(true)
  /** The lead of the leader's time floor over its wall clock. */
  floorAheadMs = 0
  leaderId = 'n0'
  #offsetMs = 0
  #loop: AsyncDisposable | undefined

  constructor(format?: number) {
    this.swarm = new FakeSwarm(1, 24, format)
  }

  static async create(
    t: ExecutionContext,
    labels: Labels,
    fields: Partial<ServiceSpec> = {},
    format?: number,
  ) {
    const world = new World(format)
    const { swarm } = world
    await swarm.start(2)
    t.teardown(() => Promise.all([world.depose(), swarm.depose()]))
    swarm.store.onCommit((commit) => {
      for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table !== 'services' || after?.jobStatus?.iteration === before?.jobStatus?.iteration)
          continue
        const { scheduledMs } = after?.scheduleStatus?.runs.at(-1) ?? {}
        world.started.push(scheduledMs ? wallTimeText(scheduledMs).slice(0, 16) : 'manual')
      }
    })
    const spec = { ...serviceSpec('job'), Mode: { ReplicatedJob: {} }, Labels: labels, ...fields }
    world.id = swarm.createService(spec)
    world.tasksWill('complete')
    await world.elect(START)
    return world
  }

  get wallMs(): number {
    return this.swarm.clock.wallMs() + this.#offsetMs
  }

  get status() {
    return this.swarm.service(this.id).scheduleStatus
  }

  get states(): JobRun['state'][] {
    return this.status?.runs.map(({ state }) => state) ?? []
  }

  get problems(): string[] {
    const facts = serviceFacts(this.swarm.store, this.swarm.service(this.id))
    const { problems } = serviceHealth(facts, {
      tasks: [],
      isNodeDown: () => false,
      nowMs: this.wallMs,
    })
    return problems.map(({ Kind, Reason }) => `${Kind}: ${Reason}`)
  }

  /** Adds the service `db` with the image `db:1`. */
  async addDependency(fields: Partial<ServiceSpec> = {}): Promise<void> {
    this.swarm.createService({
      ...serviceSpec('db'),
      TaskTemplate: { ContainerSpec: { Image: 'db:1' } },
      ...fields,
    })
    await this.swarm.settle(150)
  }

  tasksWill(behaviour: 'complete' | 'run' | 'fail' | 'hang'): void {
    const { Image } = this.swarm.service(this.id).spec.TaskTemplate.ContainerSpec
    this.swarm.behaviours.set(Image, behaviour)
  }

  startLoop(skewMs = 0, proposer: Proposer = this.swarm): AsyncDisposable {
    const { store, clock: manual } = this.swarm
    const clock = {
      monotonicMs: () => manual.monotonicMs(),
      after: manual.after.bind(manual),
      wallMs: () => this.wallMs + skewMs,
      floorMs: () => this.wallMs + this.floorAheadMs,
    }
    return testLoops({ store, clock }).add(
      scheduleLoop({
        nodeId: this.leaderId,
        store,
        proposer,
        clock,
        log: silentLogger,
        isRunning: () => this.isRunning(),
      }),
    )
  }

  setClock(time: string | number): void {
    this.#offsetMs = new Date(time).getTime() - this.swarm.clock.wallMs()
  }

  async depose(): Promise<void> {
    await this.#loop?.[Symbol.asyncDispose]()
  }

  /** Replaces the leader with one whose clock shows `time`. */
  async elect(time: string | number): Promise<void> {
    await this.depose()
    this.setClock(time)
    this.#loop = this.startLoop()
    await this.swarm.settle(150)
  }

  /** Lets time pass in steps of 30 s, after each of which the nodes act. */
  async pass(minutes: number): Promise<void> {
    for (let step = 0; step < 2 * minutes; step++) {
      await this.swarm.clock.advance(MINUTE_MS / 2 - 150)
      await this.swarm.settle(150)
    }
  }

  runNow(replace = false): void {
    const { swarm, id, wallMs: nowMs } = this
    swarm.write(runJob(swarm.store, swarm.service(id), { nowMs, replace }))
  }

  async relabel(Labels: Labels): Promise<void> {
    this.swarm.updateService(this.id, (spec) => ({ ...spec, Labels }))
    await this.swarm.settle()
  }
}

test('a job runs at its times, and not when it is created, updated or unscheduled', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  await world.relabel({ ...EVERY_MINUTE, owner: 'ops' })
  t.deepEqual(world.swarm.tasks(world.id), [])
  t.is(world.status?.nextMs, Date.parse('2026-06-01T00:01Z'))
  await world.pass(2)
  t.deepEqual(world.states, ['completed', 'completed'])
  // The new schedule has times in the past, which do not count as missed.
  await world.relabel({ 'skein.schedule': '15 * * * * *' })
  await world.relabel({})
  await world.pass(1)
  t.deepEqual(world.started, ['2026-06-01T00:01', '2026-06-01T00:02'])
  t.is(world.swarm.tasks(world.id).length, 2)
})

test('a run completes at each site, and reports the sites that it has skipped', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  const { swarm, id } = world
  for (const node of ['n0', 'n1'])
    swarm.updateNode(node, ({ spec }) => ({ spec: { ...spec, Labels: { 'skein.site': node } } }))
  await world.relabel({ ...EVERY_MINUTE, 'skein.replicas-per-site': '1' })
  await world.pass(1)
  swarm.unreachable.add('n1')
  await world.pass(1)
  const results = world.status?.runs.map(({ state, message = '' }) => `${state} ${message}`)
  t.deepEqual(results, ['completed ', 'completed 1 of 2 sites could not be reached'])
  const completed = swarm.tasks(id).filter(({ status }) => status.state === 'complete')
  t.deepEqual(completed.map(({ site = '' }) => site).toSorted(), ['n0', 'n0', 'n1'])
})

for (const after of ['db', 'db:completed']) {
  test(`a run skips only the site at which its dependency ${after} is not met`, async (t) => {
    const world = await World.create(t, NIGHTLY)
    const { swarm, id } = world
    const Labels = { 'skein.replicas-per-site': '1' }
    const Mode = after === 'db' ? {} : { ReplicatedJob: {} }
    for (const node of ['n0', 'n1'])
      swarm.updateNode(node, ({ spec }) => ({ spec: { ...spec, Labels: { 'skein.site': node } } }))
    swarm.behaviours.set('db:1', after === 'db' ? 'run' : 'complete')
    swarm.setAvailability('n1', 'pause')
    swarm.createService({
      ...serviceSpec('db'),
      TaskTemplate: { ContainerSpec: { Image: 'db:1' } },
      Labels,
      Mode,
    })
    await swarm.settle(300)
    swarm.behaviours.set('db:1', 'wait')
    swarm.setAvailability('n1', 'active')
    await world.relabel({ ...NIGHTLY, ...Labels, 'skein.schedule.after': after })
    await world.elect('2026-06-01T03:00Z')
    t.regex(world.status?.waiting?.reason ?? '', /^its dependency db .* at site n1$/)
    await world.pass(5.5)
    t.deepEqual(
      swarm.tasks(id).map(({ site, status }) => `${site} ${status.state}`),
      ['n0 complete'],
    )
    t.regex(world.problems.join(), /^job-failed: .*skipped 1 of 2 sites, because .* at site n1/)

    await world.relabel({ ...EVERY_MINUTE, ...Labels, 'skein.schedule.after': after })
    await world.pass(2)
    t.true(world.started.length > 1, 'a frequent job does not wait past its next time')
  })
}

test('a run keeps its task if the node returns before the replacement has started', async (t) => {
  const { TaskTemplate } = serviceSpec('job')
  const Placement = { Constraints: ['node.id==n1'] }
  const world = await World.create(t, NIGHTLY, { TaskTemplate: { ...TaskTemplate, Placement } })
  const { swarm, id } = world
  world.tasksWill('run')
  world.runNow()
  await world.pass(0.5)
  const [first] = swarm.running(id)
  swarm.unreachable.add('n1')
  await world.pass(1)
  t.is(swarm.tasks(id).length, 2)
  swarm.unreachable.delete('n1')
  await world.pass(1)
  const live = swarm.tasks(id).filter(({ desiredState }) => desiredState === 'running')
  t.deepEqual([live.map((task) => task.id), world.states], [[first?.id], ['running']])
})

test('the policy for missed runs decides whether one late run makes up for them', async (t) => {
  for (const [missed, expected] of [
    ['run', 'completed'],
    ['3h', 'completed'],
    ['1h', 'missed'],
    ['skip', 'missed'],
  ] as const) {
    const world = await World.create(t, { ...NIGHTLY, 'skein.schedule.missed': missed })
    await world.elect('2026-06-05T05:00Z')
    t.like(world.status?.runs, [{ state: expected, scheduledMs: Date.parse('2026-06-05T03:00Z') }])
    t.is(world.states.length, 1)
  }
})

const AFTER_DB = { ...NIGHTLY, 'skein.schedule.after': 'db' }

test('a run waits until a node confirms its dependency, whatever the store says', async (t) => {
  const world = await World.create(t, AFTER_DB)
  await world.addDependency()
  world.isRunning = () => Promise.reject(new SwarmError('UNAVAILABLE', 'no link'))
  await world.elect('2026-06-01T05:00Z')
  t.is(world.status?.waiting?.reason, 'its dependency db is not ready')
  const { index } = world.swarm.store
  world.isRunning = () => new Promise(() => {})
  await world.pass(1)
  t.deepEqual([world.problems, world.swarm.store.index], [[], index])
  world.isRunning = () => Promise.resolve(false)
  await world.pass(4.5)
  await world.elect('2026-06-02T05:00Z')
  t.deepEqual(world.problems, [
    'schedule-blocked: a run is waiting, because its dependency db is not ready',
  ])
  world.isRunning = () => Promise.resolve(true)
  await world.pass(0.5)
  t.deepEqual(
    [world.started, world.states, world.problems],
    [['2026-06-02T03:00'], ['completed'], []],
  )
})

for (const [kind, fields] of Object.entries<Partial<ServiceSpec>>({
  job: { Mode: { ReplicatedJob: {} } },
  'service that is always restarted': {},
  'global job': { Mode: { GlobalJob: {} } },
  'job that was also missed': { Mode: { ReplicatedJob: {} }, Labels: NIGHTLY },
  'one-shot service': {
    TaskTemplate: { ContainerSpec: { Image: 'db:1' }, RestartPolicy: { Condition: 'none' } },
  },
})) {
  test(`a run waits for the completion of a ${kind}`, async (t) => {
    const world = await World.create(t, { ...NIGHTLY, 'skein.schedule.after': 'db:completed' })
    await world.addDependency(fields)
    await world.elect('2026-06-01T05:00Z')
    await world.pass(0.5)
    t.deepEqual(world.states, [])
    world.swarm.behaviours.set('db:1', 'complete')
    await world.pass(1)
    t.deepEqual(world.states, ['completed'])
  })
}

test('a waiting run fails when it is too late, and a manual run replaces it', async (t) => {
  const world = await World.create(t, {
    ...NIGHTLY,
    'skein.schedule.after': 'gone',
    'skein.schedule.missed': 'skip',
  })
  await world.addDependency()
  await world.elect('2026-06-01T03:00Z')
  await world.pass(1.5)
  t.regex(
    world.problems.join(),
    /^job-failed: .*in time, because its dependency gone does not exist$/,
  )
  await world.elect('2026-06-02T03:00Z')
  world.runNow()
  await world.pass(1.5)
  t.deepEqual([world.states, world.problems], [['failed', 'completed'], []])
})

test('a swarm with older nodes accepts dependencies, but does not wait for them', async (t) => {
  const world = await World.create(t, AFTER_DB, {}, 3)
  await world.elect('2026-06-01T05:00Z')
  t.deepEqual([world.states, formatForLabels(AFTER_DB)], [['completed'], 3])
})

test('a schedule is blocked by three skipped runs, or by a clock that is not set', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  world.tasksWill('run')
  await world.pass(3)
  t.deepEqual(world.problems, [])
  await world.pass(1)
  t.regex(world.problems.join(), /^schedule-blocked: 3 runs were skipped/)
  world.tasksWill('complete')
  await world.swarm.settle(300)
  t.deepEqual(world.problems, [])
  await world.elect('1970-01-01T03:00Z')
  t.regex(world.problems.join(), /^schedule-blocked: the leader's clock is not set/)
})

test('a clock that goes back does not repeat a run', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  await world.pass(2)
  world.setClock(START)
  await world.pass(3)
  t.deepEqual(world.started, ['2026-06-01T00:01', '2026-06-01T00:02', '2026-06-01T00:03'])
})

test('a leader whose clock is behind its floor follows the floor', async (t) => {
  const world = await World.create(t, NIGHTLY)
  for (const [day, bootTime] of ['1970-01-01', START, '1970-01-01'].entries()) {
    world.floorAheadMs = Date.parse(`2026-06-0${day + 1}T02:59:30Z`) - Date.parse(bootTime)
    await world.elect(bootTime)
    await world.pass(1)
  }
  t.deepEqual(world.started, ['2026-06-01T03:00', '2026-06-02T03:00', '2026-06-03T03:00'])
  t.deepEqual(world.problems, [])
})

test('a job keeps its rhythm under a leader that is days behind the last one', async (t) => {
  const world = await World.create(t, NIGHTLY)
  for (const day of [1, 2, 3, 4, 5]) await world.elect(`2026-06-0${day}T03:00Z`)
  world.started.length = 0
  // However often the leadership changes hands, neither leader starts a run before its next night.
  for (let round = 0; round < 5; round++) {
    await world.elect('2026-06-01T12:00Z')
    await world.elect('2026-06-05T12:00Z')
  }
  t.deepEqual([world.started, world.problems], [[], []])
  for (const day of [2, 3, 4, 5, 6]) await world.elect(`2026-06-0${day}T03:00Z`)
  t.is(world.started.map((time) => time.slice(9, 10)).join(''), '23456')
})

test('leaders that alternate each start a frequent job at most once per period', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  await world.pass(10)
  world.started.length = 0
  const startMs = world.wallMs
  for (let turn = 0; turn < 60; turn++)
    await world.elect(startMs + turn * 10_000 - (turn % 2) * 8 * MINUTE_MS)
  t.true(world.started.length >= 10 && world.started.length <= 20, world.started.join())
})

test('a job waits, and is reported, if its leader is up to a period behind', async (t) => {
  const world = await World.create(t, NIGHTLY)
  await world.elect('2026-06-01T03:00Z')
  await world.elect('2026-06-01T01:00Z')
  t.regex(world.problems.join(), /^schedule-blocked: the next run is more than a period away/)
  await world.elect('2026-06-01T03:00Z')
  t.deepEqual([world.started, world.problems], [['2026-06-01T03:00'], []])
})

test('a job keeps running if the clock shows the same future date at each boot', async (t) => {
  const world = await World.create(t, NIGHTLY)
  for (let boot = 0; boot < 3; boot++) {
    await world.elect('2090-01-01T00:00Z')
    for (const day of [1, 2, 3]) await world.elect(`2090-01-0${day}T03:00Z`)
  }
  t.is(world.started.length, 9)
})

test('a job is reported if no boot lasts until its time on a clock that is ahead', async (t) => {
  const world = await World.create(t, NIGHTLY)
  const lead = async (id: string, time: string, floorHours: number): Promise<void> => {
    await world.depose()
    world.leaderId = id
    world.floorAheadMs = Date.parse(START) + floorHours * 60 * MINUTE_MS - Date.parse(time)
    await world.elect(time)
  }
  for (const hours of [0, 10]) {
    await lead('n0', '2090-01-01T12:00Z', hours)
    await lead('n1', '2090-01-01T12:00Z', 1_000 + hours)
    t.deepEqual(world.problems, [])
  }
  const { index } = world.swarm.store
  await world.pass(2)
  t.is(world.swarm.store.index, index)
  await lead('n0', '2090-01-01T12:00Z', 20)
  t.regex(world.problems.join(), /^schedule-blocked: a run is overdue/)
  await lead('n0', '2090-01-02T03:00Z', 35)
  await lead('n1', '2090-01-02T04:00Z', 1_036)
  t.deepEqual([world.started, world.problems], [['2090-01-02T03:00'], []])
})

test('a nightly job runs within two days of any change of clock, and then daily', async (t) => {
  const HOUR_MS = 60 * MINUTE_MS
  const world = await World.create(t, NIGHTLY)
  let trueMs = Date.parse(START)
  for (const aheadHours of [0, 4_375, 0, -20, -130, 0, 500_000, -7, 4_375]) {
    const counts = [world.started.length]
    for (let step = 1; step <= 12; step++) {
      await world.elect((trueMs += 6 * HOUR_MS) + aheadHours * HOUR_MS)
      if (step === 8 || step === 12) counts.push(world.started.length)
    }
    const early = at(counts, 1) - at(counts, 0)
    t.true(early >= 1 && early <= 3, `${early} runs at ${aheadHours} hours`)
    t.deepEqual([at(counts, 2) - at(counts, 1), world.problems], [1, []])
  }
})

test('the schedule resumes after a leader in 1970 or 2090 is corrected', async (t) => {
  const world = await World.create(t, NIGHTLY)
  await world.elect('2026-06-01T03:00Z')
  await world.elect('1970-01-01T03:00Z')
  t.regex(world.status?.obstacle ?? '', /clock is not set: it shows the year 1970/)
  await world.elect('2090-01-01T12:00Z')
  await world.elect('2090-01-02T03:00Z')
  world.setClock('2026-06-01T03:00:10Z')
  await world.pass(1)
  t.like(world.status, { obstacle: undefined, nextMs: Date.parse('2026-06-02T03:00Z') })
  world.setClock('2026-06-02T02:59Z')
  await world.pass(2)
  t.deepEqual(world.started, ['2026-06-01T03:00', '2090-01-02T03:00', '2026-06-02T03:00'])
})

test('a schedule that was set under a wrong clock starts once the clock is right', async (t) => {
  const world = await World.create(t, NIGHTLY)
  await world.elect('2090-01-01T12:00Z')
  await world.relabel(EVERY_MINUTE)
  await world.elect(START)
  await world.pass(1)
  t.deepEqual(world.started, ['2026-06-01T00:01'])
})

test('no time runs twice with rival leaders, random jumps and lost responses', async (t) => {
  const world = await World.create(t, EVERY_MINUTE)
  const random = seededRandom(7)
  const pick = <T>(values: readonly T[]): T => at(values, random.integer(values.length))
  const rival = world.startLoop(20_000, {
    async propose(actions) {
      await world.swarm.propose(actions)
      throw new SwarmError('TIMED_OUT', 'the response was lost')
    },
  })
  let trueMs = Date.parse(START)
  for (let round = 0; round < 60; round++) {
    trueMs += pick([0, 1, 1, 20]) * MINUTE_MS
    await world.elect(trueMs + pick([0, 0, -1, 2, -30, 45, 600, -2.9e7, 3e7]) * MINUTE_MS)
  }
  await rival[Symbol.asyncDispose]()
  t.true(world.started.length > 20)
  t.deepEqual(world.started, [...new Set(world.started)])
  await world.elect('2026-06-09T00:00:30Z')
  await world.pass(1)
  t.is(world.started.at(-1), '2026-06-09T00:01')
})

test('joining spans never closes the gap that follows the present', (t) => {
  let spans: readonly TimeSpan[] = []
  for (let number = 20; number > 0; number--)
    spans = withSpan(spans, { fromMs: number * number, toMs: number * number })
  t.is(spans.length, SPANS_MAX)
  t.deepEqual(spans[0], { fromMs: 1, toMs: 1 })
})

test('an overlapping run is skipped, queued or replaces the previous one', async (t) => {
  for (const [overlap, during, after] of [
    ['skip', ['running', 'skipped'], ['completed', 'skipped']],
    ['queue', ['running', 'skipped'], ['completed', 'skipped', 'completed']],
    ['replace', ['replaced', 'replaced', 'running'], ['replaced', 'replaced', 'completed']],
  ] as const) {
    const world = await World.create(t, { ...EVERY_MINUTE, 'skein.schedule.overlap': overlap })
    world.swarm.afterEachStep.push(() => {
      const running = world.swarm.tasks(world.id).filter(({ status }) => status.state === 'running')
      if (running.length > 1) t.fail(`two runs overlap with ${overlap}`)
    })
    world.tasksWill('run')
    await world.pass(3)
    t.deepEqual(world.states, [...during])
    world.tasksWill('complete')
    await world.swarm.settle(300)
    t.deepEqual(world.states, [...after])
  }
})

test('the time limit stops a run whatever the wall clock does, and keeps its task', async (t) => {
  const world = await World.create(t, { 'skein.schedule': 'off', 'skein.schedule.timeout': '90s' })
  world.tasksWill('run')
  world.runNow()
  t.throws(() => world.runNow(), { message: /already running/ })
  await world.elect('2090-01-01T00:00Z')
  await world.relabel({ 'skein.schedule': 'OFF', 'skein.schedule.timeout': '90s' })
  await world.pass(1)
  t.deepEqual(world.states, ['running'])
  await world.pass(1)
  t.deepEqual(world.states, ['timed-out'])
  t.like(world.swarm.tasks(world.id), [{ status: { state: 'shutdown' } }])
})

test('a failed task is retried only if the job has a restart policy', async (t) => {
  const { TaskTemplate: template } = serviceSpec('job')
  for (const [RestartPolicy, tasks] of [
    [{}, 1],
    [{ MaxAttempts: 2 }, 3],
  ] as const) {
    const world = await World.create(t, NIGHTLY, { TaskTemplate: { ...template, RestartPolicy } })
    world.tasksWill('fail')
    world.runNow()
    await world.swarm.settle(400)
    t.deepEqual(world.states, ['failed'])
    t.is(world.swarm.tasks(world.id).length, tasks)
  }
})

test('a global job skips a node that joins between runs, and survives a lost one', async (t) => {
  const world = await World.create(t, EVERY_MINUTE, { Mode: { GlobalJob: {} } })
  await world.pass(1)
  world.swarm.addNode('n2')
  await world.swarm.settle()
  t.is(world.swarm.tasks(world.id).length, 2)
  world.tasksWill('run')
  await world.pass(0.5)
  world.swarm.unreachable.add('n2')
  world.tasksWill('complete')
  await world.pass(1.5)
  t.deepEqual(world.states, ['completed', 'failed', 'completed'])
  t.regex(world.status?.runs[1]?.message ?? '', /^1 of 3 tasks failed; .* lost with its node$/)
})

test('fixed times run once when daylight saving time changes, and intervals continue', (t) => {
  const times = (expression: string, from: string): string[] => {
    const next = parseCron({ expression, timezone: 'Europe/Berlin' })
    if (typeof next === 'string') throw new Error(next)
    let timeMs = Date.parse(from)
    return [1, 2, 3].map(() => wallTimeText((timeMs = next(timeMs))).slice(8, 16))
  }
  t.deepEqual(times('30 2 * * *', '2026-03-28T00:00Z'), ['28T01:30', '29T01:00', '30T00:30'])
  t.deepEqual(times('30 2 * * *', '2026-10-24T00:00Z'), ['24T00:30', '25T00:30', '26T01:30'])
  t.deepEqual(times('30 * * * *', '2026-10-25T00:00Z'), ['25T00:30', '25T01:30', '25T02:30'])
  t.deepEqual(times('30 * * * *', '2026-03-29T00:00Z'), ['29T00:30', '29T01:30', '29T02:30'])
})

test('a day must match both day fields if one of them starts with *, as in Vixie cron', (t) => {
  const days = (expression: string): string => {
    const next = parseCron({ expression, timezone: 'UTC' })
    if (typeof next === 'string') return next
    let timeMs = Date.parse('2026-01-01T12:00Z')
    return [1, 2, 3].map(() => wallTimeText((timeMs = next(timeMs))).slice(2, 10)).join(' ')
  }
  t.is(days('0 0 1-7 * */7'), '26-01-04 26-02-01 26-03-01')
  t.is(days('0 0 0 */2 * mon'), '26-01-05 26-01-19 26-02-09')
  t.is(days('0 0 29 2 */7'), '32-02-29 60-02-29 88-02-29')
  t.is(days('0 0 1-31/2 * fri'), '26-01-02 26-01-03 26-01-05')
  t.is(days('0 0 */10 * *'), '26-01-11 26-01-21 26-01-31')
  t.is(days('@weekly'), '26-01-04 26-01-11 26-01-18')
})

test('labels are accepted with any case, spacing or quotes, and bad values are refused', (t) => {
  const valid = {
    'skein.schedule': ' "0  3 * * Mon-FRI" ',
    'skein.schedule.timezone': 'europe/berlin',
    'skein.schedule.overlap': 'Queue',
  }
  t.is(invalidLabels(valid).size, 0)
  const invalid = {
    'skein.schedule': '2026-06-01T03:00:00',
    'skein.schedule.timezone': 'Mars/Olympus',
    'skein.schedule.timeout': '10',
    'skein.schedule.overlap': 'allow',
    'skein.schedule.missed': '5s',
    'skein.schedule.after': 'db:healthy',
  }
  t.deepEqual([...invalidLabels(invalid).keys()].toSorted(), Object.keys(invalid).toSorted())
  t.is(parseCron({ expression: '0 0 30 2 *', timezone: 'UTC' }), 'no date matches it')
  t.is(parseCron({ expression: '0 25 * * *', timezone: 'UTC' }), 'Invalid value for hour: 25')
})

test('a schedule that an older release stored cannot be changed until the swarm supports it', (t) => {
  t.is(formatForLabels(NIGHTLY, NIGHTLY), 1)
  t.is(formatForLabels(NIGHTLY, EVERY_MINUTE), 3)
})
