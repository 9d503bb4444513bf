/**
 * Tests partition contracts with real containers and a real keeper. The contracts run on a manual
 * clock that is far ahead of the keeper's, so nothing expires unless a test advances it.
 */
import { readFileSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { loadNative } from '../../host/addon.ts'
import { Keeper, stopKeeper } from '../../host/keeper/keeper.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { TaskDeadlines } from '../../runtime/task-deadlines.ts'
import type { LeaseAnswer, LeaseRequest, Leases } from '../../store/leases.ts'
import type { PartitionContract } from '../../store/specs/partition-contract.ts'
import { shouldRestart, successorTaskId } from '../../store/specs/restart-policy.ts'
import type { RestartPolicy } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Agent } from '../agent.ts'
import { AgentSuite } from '../testing/agent-fixture.ts'
import { TestCluster } from '../testing/test-cluster.ts'

const YEAR_MS = 365 * 24 * 3_600_000
/** With the default grace period, the stop signal is due after 47.4 s. */
const SINGLE = { mode: 'single', durationMs: 60_000 } as const
const SCRIPT = 'trap "exit 0" TERM; sleep 600 & wait'

const suite = await AgentSuite.prepare('contracts', '10.213.77')
const load = loadNative()
const leaseTest = testUnless(
  load.type === 'absent'
    ? { need: 'addon', reason: load.reason }
    : suite.executors[0]?.supportsLeases === true
      ? undefined
      : { need: 'containers', reason: 'leases require crun or runc with conmon' },
).serial

/** A node whose leader is played by the test. */
class TestNode implements Leases {
  readonly cluster = new TestCluster()
  readonly clock = new ManualClock()
  readonly requests: LeaseRequest[] = []
  answer: LeaseAnswer = { type: 'granted' }
  #directory = ''
  #keeper: Keeper | undefined
  #agent: Agent | undefined
  #deadlines: TaskDeadlines | undefined

  static async start(t: ExecutionContext, { hasKeeper = true } = {}): Promise<TestNode> {
    const node = new TestNode()
    node.#directory = await mkdtemp(join(suite.base, 'data-'))
    const found = hasKeeper && (await Keeper.open({ load, log: silentLogger }, node.#directory))
    if (found !== false && found.type === 'running') node.#keeper = found.keeper
    t.teardown(async () => {
      node.cluster.partitioned = false
      await node.#agent?.removeAll()
      await node.#keeper?.close()
      await stopKeeper(node.#directory)
    })
    await node.clock.advance(10 * YEAR_MS)
    await node.cluster.bootstrap(suite.nodeId, suite.subnet)
    await node.startAgent()
    return node
  }

  async startAgent(): Promise<void> {
    const components = { clock: this.clock, log: silentLogger, keeper: this.#keeper }
    this.#deadlines = await TaskDeadlines.open(components, this.#directory)
    const contracts = { leases: this, deadlines: this.#deadlines }
    this.#agent = await suite.start(this.cluster, this.#directory, undefined, contracts)
  }

  async stopAgent(): Promise<void> {
    await this.#agent?.stop()
    this.#deadlines?.[Symbol.dispose]()
  }

  renew(requests: readonly LeaseRequest[]): Promise<readonly LeaseAnswer[]> {
    if (this.cluster.partitioned) return Promise.reject(new SwarmError('NO_LEADER', 'no leader'))
    this.requests.push(...requests)
    return Promise.resolve(requests.map(() => this.answer))
  }

  assign(
    contract: PartitionContract,
    Condition: NonNullable<RestartPolicy['Condition']> = 'none',
  ): Promise<string> {
    const ContainerSpec = { Image: 'busybox:1', Command: ['sh', '-c', SCRIPT] }
    return this.cluster.assign(
      suite.nodeId,
      { ContainerSpec, RestartPolicy: { Condition, Delay: 0 } },
      { address: suite.nextAddress(), partition: { ...contract, leaseId: 'lease' } },
    )
  }

  /** Makes the keeper kill every task for which it has a deadline. */
  expireDeadlines(): Promise<void> {
    return stopKeeper(this.#directory)
  }

  /** Makes the keeper leave the next deadline unanswered, and resolves when that is sent. */
  ignoreNextDeadline(): Promise<void> {
    const keeper = defined(this.#keeper, 'a keeper')
    const setDeadline = keeper.setDeadline.bind(keeper)
    return new Promise((resolve) => {
      keeper.setDeadline = () => {
        keeper.setDeadline = setDeadline
        resolve()
        return Promise.withResolvers<void>().promise
      }
    })
  }

  /** Returns a task's status as the node sees it. */
  status(id: string): Task['status'] | undefined {
    return this.#agent?.tasks().find((task) => task.id === id)?.status
  }

  /** Waits for a condition, firing the timers that are due and then advancing by `stepMs`. */
  async until(condition: () => boolean, stepMs = 0): Promise<void> {
    await until(condition.toString(), async () => {
      if (!condition()) await this.clock.advance(stepMs)
      return condition()
    })
  }

  /** Waits until a task runs and handles SIGTERM, and returns its PID. */
  async untilRunning(id: string): Promise<number> {
    await this.until(() => this.status(id)?.message === 'started')
    const pid = defined(this.status(id)?.container, 'a container').pid
    const status = `/proc/${pid}/status`
    await until(() => /^SigCgt:\s*\w*[4-7c-f]\w{3}$/m.test(readFileSync(status, 'utf8')))
    return pid
  }
}

leaseTest('a task waits for its lease, stops without it, and then comes back', async (t) => {
  const node = await TestNode.start(t)
  const { cluster, clock } = node
  node.answer = { type: 'refused', reason: 'another task holds it' }
  const id = await node.assign(SINGLE)
  await node.until(() => cluster.task(id).status.err !== undefined)
  const waiting = { state: 'ready', err: 'waiting for a lease: another task holds it' }
  t.like(cluster.task(id).status, waiting)
  node.answer = { type: 'granted' }
  await clock.advance(1_000)
  const pid = await node.untilRunning(id)

  cluster.partitioned = true
  await clock.advance(47_000)
  await node.stopAgent()
  await node.startAgent()
  t.is(await node.untilRunning(id), pid, 'a task is adopted within its lease')
  await clock.advance(6_000)
  const next = successorTaskId(id)
  await node.until(() => node.status(next)?.err !== undefined)
  t.like(node.status(id), { state: 'shutdown', container: { exitCode: 0 } })
  t.regex(node.status(id)?.err ?? '', /^stopped by its partition contract: its 60s lease ran out/)
  t.regex(node.status(next)?.err ?? '', /^waiting for a lease: this node cannot reach a leader/)

  await clock.advance(10_000)
  node.requests.length = 0
  cluster.partitioned = false
  await cluster.untilState(next, 'ready')
  await node.until(() => node.requests.length > 0, 100)
  await node.untilRunning(next)
  t.false(node.requests[0]?.isHeld)
})

leaseTest('the end of a task is not reported while its local successor runs', async (t) => {
  const node = await TestNode.start(t)
  const { cluster } = node
  const id = await node.assign(SINGLE, 'any')
  const first = await node.untilRunning(id)
  await cluster.untilState(id, 'running')
  await node.stopAgent()
  await node.startAgent()
  await node.untilRunning(id)
  cluster.partitioned = true
  process.kill(first, 'SIGKILL')
  const second = await node.untilRunning(successorTaskId(id))
  t.is(node.status(id)?.state, 'failed', 'the successor starts under the same lease')

  await node.stopAgent()
  cluster.partitioned = false
  await cluster.setDesiredState(id, 'shutdown')
  let wasRunning: boolean | undefined
  cluster.store.onCommit(() => {
    if (cluster.task(id).status.state === 'failed')
      wasRunning ??= identifyProcess(second) !== undefined
  })
  await node.startAgent()
  await cluster.untilState(id, 'failed')
  t.false(wasRunning)
})

leaseTest('the keeper can kill a task whose daemon stalls just before starting it', async (t) => {
  const node = await TestNode.start(t)
  const executor = defined(suite.executors[0], 'an executor')
  const start = executor.start.bind(executor)
  t.teardown(() => void (executor.start = start))
  executor.start = async (plan) => {
    await node.expireDeadlines()
    await until(async () => (await executor.inspect(plan.directory)).state === 'exited')
    return start(plan)
  }
  const id = await node.assign(SINGLE)
  await node.until(() => node.status(id)?.state === 'failed')
  t.regex(node.status(id)?.err ?? '', /^starting container failed/)
})

leaseTest('a starting task does not wait a whole lease for a frozen keeper', async (t) => {
  const node = await TestNode.start(t)
  const sent = node.ignoreNextDeadline()
  const id = await node.assign({ mode: 'single', durationMs: 3_600_000 })
  await node.until(() => node.status(id)?.state === 'starting')
  await sent
  await node.clock.advance(15_000)
  await node.until(() => node.status(id)?.state === 'shutdown')
  t.is(node.status(id)?.err, 'stopped by its partition contract: the keeper is not responding')
  await node.untilRunning(successorTaskId(id))
})

suite.test('a node without a keeper rejects single, but enforces stop', async (t) => {
  const node = await TestNode.start(t, { hasKeeper: false })
  const rejected = await node.cluster.untilState(await node.assign(SINGLE), 'rejected')
  t.regex(rejected.status.err ?? '', /cannot enforce skein\.partition=single: it has no keeper/)
  t.true(shouldRestart(rejected), 'it moves even though its restart policy is none')

  const id = await node.assign({ mode: 'stop', durationMs: 300_000 })
  const pid = await node.untilRunning(id)
  node.cluster.partitioned = true
  await node.clock.advance(200_000)
  await node.stopAgent()
  await node.startAgent()
  t.is(await node.untilRunning(id), pid)
  await node.clock.advance(100_000)
  const next = successorTaskId(id)
  await node.until(() => node.status(next)?.err !== undefined)
  t.is(node.status(id)?.err, 'stopped by its partition contract: 300s without a leader')
  t.regex(node.status(next)?.err ?? '', /^waiting for a leader/)
})
