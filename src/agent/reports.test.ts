import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { LATEST_FORMAT } from '../store/format.ts'
import { featuresAt } from '../store/features.ts'
import type { Task, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { initialRestarts, successorTaskId } from '../store/specs/restart-policy.ts'
import { STACK_LABEL, type RestartPolicy, type TaskSpec } from '../store/specs/spec.ts'
import type { Service } from '../store/tables/services.ts'
import { FIXTURE_TIME, taskDraft, taskSpec } from '../store/testing/fixtures.ts'
import type { Action, ProposeOptions } from '../store/transactions/transaction.ts'
import {
  ATTEMPTS_BEFORE_THROTTLING,
  CRASH_LOOP_DELAY_NS,
  RestartReporter,
  restartsLocally,
  successorRecord,
} from './local-restarts.ts'
import { StatusReporter } from './status-reporter.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

const META = { version: 1, createdVersion: 1, createdAt: FIXTURE_TIME, updatedAt: FIXTURE_TIME }

function status(state: TaskState): TaskStatus {
  return { state, timestamp: FIXTURE_TIME, message: state }
}

function buildTask(policy: RestartPolicy, fields: Partial<Task> = {}): Task {
  return {
    ...taskDraft('t'.repeat(25), { spec: taskSpec({ RestartPolicy: policy }) }),
    meta: META,
    ...fields,
  }
}

/** A proposer that records proposals and fails them as the test specifies. */
class FakeProposer {
  readonly proposals: { readonly actions: readonly Action[]; readonly requestId: string }[] = []
  /** Errors to return for the next proposals. Later proposals succeed. */
  failures: Error[] = []
  #proposed = Promise.withResolvers<void>()

  propose(actions: readonly Action[], options: ProposeOptions = {}): Promise<{ index: number }> {
    this.proposals.push({ actions, requestId: options.requestId ?? '' })
    this.#proposed.resolve()
    this.#proposed = Promise.withResolvers<void>()
    const failure = this.failures.shift()
    return failure === undefined ? Promise.resolve({ index: 1 }) : Promise.reject(failure)
  }

  async untilProposed(times: number): Promise<void> {
    while (this.proposals.length < times) await this.#proposed.promise
  }
}

function components(proposer: FakeProposer): ConstructorParameters<typeof StatusReporter>[0] {
  return { proposer, clock: systemClock, random: seededRandom(1), log: silentLogger }
}

test('reports are batched into one proposal with each task’s newest status', async (t) => {
  const proposer = new FakeProposer()
  const reporter = new StatusReporter(components(proposer), { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  reporter.observe('a', status('preparing'))
  reporter.observe('b', status('running'))
  reporter.observe('a', status('starting'))
  await proposer.untilProposed(1)
  stop.abort()
  await loop
  t.deepEqual(proposer.proposals[0]?.actions, [
    { type: 'observeTask', id: 'a', nodeId: 'node', status: status('starting') },
    { type: 'observeTask', id: 'b', nodeId: 'node', status: status('running') },
  ])
})

test('a report waits for further tasks while they keep changing, but not forever', async (t) => {
  const proposer = new FakeProposer()
  const clock = new ManualClock()
  const reporter = new StatusReporter({ ...components(proposer), clock }, { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  const sizes = (): number[] => proposer.proposals.map(({ actions }) => actions.length)
  reporter.observe('alone', status('running'))
  await clock.advance(10)
  t.deepEqual(sizes(), [1])
  for (let index = 0; index < 20; index += 1) {
    reporter.observe(`task${index}`, status('running'))
    await clock.advance(5)
  }
  await clock.advance(20)
  stop.abort()
  await loop
  t.deepEqual(sizes(), [1, 12, 8])
})

test('reports are spaced further apart while containers queue to be created', async (t) => {
  const proposer = new FakeProposer()
  const clock = new ManualClock()
  let isQueuing = true
  const parts = { ...components(proposer), clock, hasBacklog: () => isQueuing }
  const reporter = new StatusReporter(parts, { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  const countAfter = async (ms: number): Promise<number> => {
    await clock.advance(ms)
    return proposer.proposals.length
  }
  reporter.observe('a', status('running'))
  t.deepEqual([await countAfter(240), await countAfter(10)], [0, 1])
  reporter.observe('b', status('running'))
  t.is(await countAfter(100), 1)
  isQueuing = false
  t.is(await countAfter(10), 2)
  stop.abort()
  await loop
})

test('a failed report is retried with the same request ID', async (t) => {
  const proposer = new FakeProposer()
  proposer.failures = [new SwarmError('NO_LEADER', 'none'), new SwarmError('TIMED_OUT', 'late')]
  const reporter = new StatusReporter(components(proposer), { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  reporter.observe('a', status('running'))
  await proposer.untilProposed(3)
  stop.abort()
  await loop
  t.is(new Set(proposer.proposals.map(({ requestId }) => requestId)).size, 1)
})

test('newer statuses during an outage replace pending ones, under a new request ID', async (t) => {
  const proposer = new FakeProposer()
  proposer.failures = [new SwarmError('NO_LEADER', 'none')]
  const reporter = new StatusReporter(components(proposer), { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  reporter.observe('a', status('running'))
  await proposer.untilProposed(1)
  reporter.observe('a', status('failed'))
  reporter.observe('b', status('running'))
  await proposer.untilProposed(2)
  stop.abort()
  await loop
  t.not(proposer.proposals[0]?.requestId, proposer.proposals[1]?.requestId)
  const states = proposer.proposals[1]?.actions.map((action) =>
    action.type === 'observeTask' ? `${action.id} ${action.status.state}` : '',
  )
  t.deepEqual(states?.toSorted(), ['a failed', 'b running'])
})

test('a rejected report does not block the others, and long messages are truncated', async (t) => {
  const proposer = new FakeProposer()
  const rejection = new SwarmError('INVALID_ARGUMENT', 'too large')
  proposer.failures = [rejection, rejection]
  const reporter = new StatusReporter(components(proposer), { nodeId: 'node' })
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  for (const id of ['a', 'b', 'c']) {
    reporter.observe(id, { ...status('failed'), err: 'x'.repeat(1_000_000) })
  }
  await proposer.untilProposed(3)
  stop.abort()
  await loop
  const reported = proposer.proposals.map(({ actions }) =>
    actions.map((action) => 'id' in action && action.id),
  )
  t.deepEqual(reported, [['a', 'b', 'c'], ['a'], ['b', 'c']])
  t.true(JSON.stringify(proposer.proposals[2]).length < 6_000)
})

test('a node restarts a task only if it should be running and exited by itself', (t) => {
  const wouldRestart = (
    state: TaskState,
    fields: Partial<Task>,
    policy: RestartPolicy = {},
  ): boolean =>
    restartsLocally({ task: buildTask(policy, fields), status: status(state), ranMs: undefined })
  t.true(wouldRestart('failed', {}))
  t.true(wouldRestart('complete', {}))
  t.false(wouldRestart('rejected', {}), 'the leader may find a better node')
  t.true(
    wouldRestart('shutdown', { attempt: 2 }, { Condition: 'none', MaxAttempts: 2 }),
    'a task interrupted by a node shutdown is always restarted',
  )
  t.false(wouldRestart('failed', { desiredState: 'shutdown' }))
  t.false(wouldRestart('failed', { desiredState: 'ready' }))
  t.false(
    wouldRestart('failed', { status: status('orphaned') }),
    'the leader has given up on the task',
  )
  t.false(wouldRestart('failed', {}, { Condition: 'none' }))
  t.false(wouldRestart('complete', {}, { Condition: 'on-failure' }))
  t.false(wouldRestart('failed', { attempt: 2 }, { MaxAttempts: 2 }))
  t.true(wouldRestart('failed', { attempt: 2, interruptions: 1 }, { MaxAttempts: 2 }))
})

test('with a restart window, only restarts inside the window count as attempts', (t) => {
  const policy = { MaxAttempts: 2, Window: 60e9, Delay: 0 }
  const failedAt = (second: number): TaskStatus => {
    return { ...status('failed'), timestamp: new Date(second * 1_000).toISOString() }
  }
  /** Counts how many tasks get a successor when they exit at the given times. */
  const countRestarts = (task: Task, ...seconds: readonly number[]): number => {
    let last = task
    for (const [count, second] of seconds.entries()) {
      const ended = { task: last, status: failedAt(second), ranMs: 5_000 }
      if (!restartsLocally(ended)) return count
      const record: TaskRecord = {
        task: last,
        origin: 'store',
        seenIndex: 1,
        status: failedAt(second),
      }
      last = successorRecord(
        { ...ended, record },
        { clock: systemClock, seenIndex: 5, features: featuresAt(LATEST_FORMAT) },
      ).task
    }
    return seconds.length
  }
  const first = buildTask(policy, {
    restarts: initialRestarts(policy, featuresAt(LATEST_FORMAT)) ?? [],
  })
  t.is(countRestarts(first, 10, 20, 30, 40), 2)
  t.is(countRestarts(first, 10, 50, 90, 130, 170, 180), 5)
  t.is(countRestarts(first, 100, 110, 5, 6), 4, 'a clock that was set back costs no attempts')
  t.is(countRestarts(buildTask(policy), 10, 500, 5_000), 2, 'tasks of format 1 have no window')
  t.is(initialRestarts(policy, featuresAt(1)), undefined)
})

function buildSuccessorRecord(fields: Partial<Task>, ranMs: number | undefined): TaskRecord {
  const task = buildTask({ Delay: 0 }, fields)
  const record: TaskRecord = { task, origin: 'store', seenIndex: 1, status: status('failed') }
  const ended = { record, task, status: status('failed'), ranMs }
  return successorRecord(ended, {
    clock: systemClock,
    seenIndex: 5,
    features: featuresAt(LATEST_FORMAT),
  })
}

test('a successor inherits slot, node, spec and address, and counts the attempt', (t) => {
  const record = buildSuccessorRecord({ address: '10.0.0.9', attempt: 4 }, 60_000)
  t.is(record.task.id, successorTaskId('t'.repeat(25)))
  t.is(record.task.address, '10.0.0.9')
  t.is(record.task.attempt, 5)
  t.is(record.origin, 'local')
  t.is(record.predecessorStatus?.state, 'failed')
})

test('a crash loop is slowed down, a single crash is not', (t) => {
  t.is(buildSuccessorRecord({ attempt: 0 }, 10).delayNs, 0)
  t.is(buildSuccessorRecord({ attempt: ATTEMPTS_BEFORE_THROTTLING }, 60_000).delayNs, 0)
  t.is(buildSuccessorRecord({ attempt: ATTEMPTS_BEFORE_THROTTLING }, undefined).delayNs, 0)
  t.is(
    buildSuccessorRecord({ attempt: ATTEMPTS_BEFORE_THROTTLING }, 10).delayNs,
    CRASH_LOOP_DELAY_NS,
  )
  t.false(buildSuccessorRecord({}, 10).isDelayedFirst)
  t.true(
    buildSuccessorRecord({}, 0).isDelayedFirst,
    'after a task that never ran, the delay comes before preparing',
  )
})

/** Lets a slot's tasks fail after these times, and returns the successors. */
function failRepeatedly(policy: RestartPolicy, runsMs: readonly number[]): TaskRecord[] {
  const context = { clock: systemClock, seenIndex: 5, features: featuresAt(LATEST_FORMAT) }
  const failed = status('failed')
  let record: TaskRecord = {
    task: buildTask(policy),
    origin: 'store',
    seenIndex: 1,
    status: failed,
  }
  return runsMs.map((ranMs) => {
    record = successorRecord({ record, task: record.task, status: failed, ranMs }, context)
    return record
  })
}

function delaysInSeconds(policy: RestartPolicy, runsMs: readonly number[]): number[] {
  return failRepeatedly(policy, runsMs).map(({ delayNs = 0 }) => Math.round(delayNs / 1e9))
}

const SEVEN_CRASHES = Array<number>(7).fill(10)

test('the default delay grows after three crashes, until a task has run well', (t) => {
  t.deepEqual(
    delaysInSeconds({}, [...SEVEN_CRASHES, 120_000, 10]),
    [5, 5, 5, 30, 60, 115, 115, 5, 5],
  )
  t.like(failRepeatedly({}, SEVEN_CRASHES).at(-1), {
    isDelayedFirst: true,
    status: { message: 'waiting 115 s to restart, because it keeps failing' },
  })
})

test('the time that a task ran counts towards its backoff', (t) => {
  t.deepEqual(delaysInSeconds({}, Array<number>(7).fill(40_000)), [5, 5, 5, 5, 20, 75, 75])
})

test('a delay that the user has set never grows, unlike one that Docker’s CLI fills in', (t) => {
  const last = (policy: RestartPolicy) => delaysInSeconds(policy, SEVEN_CRASHES).at(-1)
  t.is(last({ Delay: 5e9 }), 5)
  t.is(last({ Condition: 'any', Delay: 2e9, MaxAttempts: 0 }), 2)
  t.is(last({ Delay: 600e9 }), 600)
  t.is(last({ Condition: 'on-failure', Delay: 5e9, MaxAttempts: 0 }), 115)
})

test('a delay of 5 s is obeyed if a stack file or a later update has set it', (t) => {
  const record = failRepeatedly({}, SEVEN_CRASHES).at(-1) as TaskRecord
  const delayNs = (spec: TaskSpec, TaskTemplate: TaskSpec) => {
    const ended = { record, task: { ...record.task, spec }, status: status('failed'), ranMs: 0 }
    const service = { spec: { TaskTemplate } } as Service
    const features = featuresAt(LATEST_FORMAT)
    return successorRecord(ended, { clock: systemClock, seenIndex: 5, features, service }).delayNs
  }
  const { spec } = record.task
  const inStack = {
    ContainerSpec: { Image: 'app', Labels: { [STACK_LABEL]: 'shop' } },
    RestartPolicy: { Delay: 5e9, MaxAttempts: 0 },
  }
  t.is(delayNs(spec, spec), 115e9)
  t.is(delayNs(spec, { ...spec, RestartPolicy: { Delay: 5e9 } }), 5e9)
  t.is(delayNs(inStack, inStack), 5e9)
})

test('a backoff does not push the attempts of a policy out of its window', (t) => {
  const policy = { MaxAttempts: 6, Window: 60e9 }
  t.deepEqual(delaysInSeconds(policy, SEVEN_CRASHES), [5, 5, 5, 5, 5, 5, 30])
})

test('one rejected restart in a batch does not affect the others', async (t) => {
  const proposer = new FakeProposer()
  const rejection = new SwarmError('FAILED_PRECONDITION', 'not wanted')
  proposer.failures = [rejection, rejection]
  const records = new Map<string, TaskRecord>()
  for (const letter of ['a', 'b']) {
    const task = buildTask({ Delay: 0 }, { id: letter.repeat(25) })
    const record: TaskRecord = { task, origin: 'store', seenIndex: 1, status: status('failed') }
    const ended = { record, task, status: status('failed'), ranMs: undefined }
    const next = successorRecord(ended, {
      clock: systemClock,
      seenIndex: 1,
      features: featuresAt(LATEST_FORMAT),
    })
    records.set(next.task.id, next)
  }
  const rejectedIds: string[] = []
  const reporter = new RestartReporter(
    {
      ...components(proposer),
      pending: (id) => records.get(id),
      onRejected: (id) => rejectedIds.push(id),
    },
    { nodeId: 'node' },
  )
  for (const id of records.keys()) reporter.enqueue(id)
  const stop = new AbortController()
  const loop = reporter.run(stop.signal)
  await proposer.untilProposed(3)
  stop.abort()
  await loop
  t.deepEqual(
    proposer.proposals.map(({ actions }) => actions.length),
    [2, 1, 1],
  )
  t.deepEqual(rejectedIds, [successorTaskId('a'.repeat(25))])
})
