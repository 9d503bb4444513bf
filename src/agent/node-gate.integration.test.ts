/* Runs real tasks against a partner whose messages the test dictates. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { SwarmError } from '../base/errors.ts'
import { timeoutSignal, until } from '../base/testing/until.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import { hasTakenOver } from '../store/specs/standby.ts'
import type { DataState, PairMessage } from '../store/takeover-rule.ts'
import type { PartnerSupport } from './standby/interfaces.ts'
import { AgentSuite, countTasks, type AgentFixture } from './testing/agent-fixture.ts'

const suite = await AgentSuite.prepare('gate', '10.213.61')
const RestartPolicy = { Condition: 'none', Delay: 0 } as const
const PRIMARY: PairMessage = { id: 'pair', turn: 0, activity: 'running' }

async function startStandby(t: ExecutionContext, command = 'sleep') {
  const partner = {
    says: PRIMARY as PairMessage | undefined,
    heard: undefined as PairMessage | undefined,
    isConnected: true,
    data: 'current' as DataState,
  }
  const request = async (_to: string, _method: unknown, [message]: PairMessage[]) => {
    if (partner.says === undefined) throw new SwarmError('UNAVAILABLE', 'unreachable')
    partner.heard = message
    return [partner.says]
  }
  suite.partners = {
    mesh: { handle() {}, request } as PartnerSupport['mesh'],
    load: async () => ({
      probes: {
        isConnected: async () => partner.isConnected,
        machineOf: async () => 'silent',
        servedPairs: async () => new Set(),
      },
      host: { takeRequests: async () => new Map(), async follow() {} },
    }),
  }
  const copies = { copyOf: () => ({ state: partner.data }), async [Symbol.asyncDispose]() {} }
  suite.taskHooks[0] = { openPairCopies: async () => copies }
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  const { meta, ...service } = cluster.store.list('services')[0] ?? t.fail('no service')
  const object = { ...service, spec: { ...service.spec, Labels: { 'skein.standby': '3s' } } }
  await cluster.propose([{ type: 'update', table: 'services', object, version: meta.version }])
  const ContainerSpec = { Image: 'busybox:1', Command: [command, '600'], StopGracePeriod: 1e8 }
  const standby = { pairId: 'pair', partnerNodeId: 'partner', turn: 0, delayMs: 3_000 }
  const fields = { standby, address: suite.nextAddress() }
  const id = await cluster.assign(suite.nodeId, { ContainerSpec, RestartPolicy }, fields)
  await cluster.until(() => cluster.task(id).status.pair?.isReady === true, 'a ready standby')
  await until('a heartbeat', () => partner.heard !== undefined)
  return { fixture, cluster, partner, id }
}

function statusOf({ agent }: AgentFixture, id: string) {
  return agent.tasks().find((task) => task.id === id)?.status
}

suite.test('a standby takes over, keeps its turn through a restart, and yields', async (t) => {
  const { fixture, cluster, partner, id } = await startStandby(t)
  t.like(cluster.task(id).status, { state: 'ready', message: 'standing by for node partner' })
  cluster.partitioned = true
  partner.says = undefined
  await until('the takeover', () => statusOf(fixture, id)?.pair?.turn === 1)
  const { container } = statusOf(fixture, id) ?? t.fail('no status')

  cluster.partitioned = false
  partner.says = PRIMARY
  await fixture.restart()
  await cluster.untilState(id, 'running')
  t.true(hasTakenOver(cluster.task(id)))
  t.like(cluster.task(id).status, { container })

  partner.says = { ...PRIMARY, turn: 2 }
  const successor = await cluster.untilState(successorTaskId(id), 'ready')
  t.like(cluster.task(id).status, { state: 'shutdown', err: 'standing by for node partner' })
  t.is(successor.status.pair?.turn, 2)
  t.is(countTasks(fixture.agent).running, 0)

  await cluster.setDesiredState(successor.id, 'shutdown')
  await until('no pairs', () => !existsSync(join(fixture.dataDirectory, 'standbys.json')))
  t.is((await cluster.untilState(successor.id, 'shutdown')).status.container, undefined)
})

suite.test('an operator can override a lost network and stale data, but not no data', async (t) => {
  const { fixture, partner, id } = await startStandby(t)
  const { controls } = fixture.agent
  const takeOver = (acceptsStale: boolean) =>
    controls.takeOver(id, { acceptsStale, signal: timeoutSignal() })
  const untilObstacle = (text: string) =>
    until(text, () =>
      controls.pairs().some((each) => !each.partner && each.obstacle?.includes(text)),
    )
  Object.assign(partner, { says: undefined, isConnected: false })
  await untilObstacle('no other host')
  partner.data = 'missing'
  await untilObstacle('no copy')
  await t.throwsAsync(takeOver(true), { message: /no copy of the data/ })
  partner.data = 'stale'
  await untilObstacle('not current')
  await t.throwsAsync(takeOver(false), { message: /--accept-stale/ })
  await takeOver(true)
  t.is(statusOf(fixture, id)?.state, 'running')
  await t.throwsAsync(takeOver(true), { message: /already the primary/ })
})

suite.test('a requested takeover is called off if the task cannot start', async (t) => {
  const { fixture, partner, id } = await startStandby(t, '/missing')
  const options = { acceptsStale: false, signal: timeoutSignal() }
  const failed = t.throwsAsync(fixture.agent.controls.takeOver(id, options), { message: /missing/ })
  await until('the request', () => partner.heard?.request !== undefined)
  t.is(statusOf(fixture, id)?.state, 'ready')
  partner.says = { ...PRIMARY, activity: 'idle', granted: partner.heard?.request }
  await failed
  await until('the withdrawal', () => partner.heard?.request === undefined)
  t.is(partner.heard?.turn, 0)
})

suite.test('a held task stays stopped through a restart, with no leader', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({ script: 'sleep 600', RestartPolicy })
  await fixture.cluster.untilState(id, 'running')
  fixture.cluster.partitioned = true
  await t.throwsAsync(fixture.agent.controls.release(id), { message: /is not held/ })
  await fixture.agent.controls.hold(id, timeoutSignal())
  t.like(statusOf(fixture, id), { state: 'shutdown', err: 'held by an operator' })
  t.like(fixture.agent.controls.heldTasks(), [{ id: successorTaskId(id) }])

  await fixture.restart()
  const next = successorTaskId(id)
  await until('the held successor', () => statusOf(fixture, next)?.message === 'held')
  await fixture.agent.controls.release(next)
  await until('the start', () => statusOf(fixture, next)?.state === 'running')
  t.deepEqual(fixture.agent.controls.heldTasks(), [])
  fixture.cluster.partitioned = false
})

suite.test('a standby relieves a partner that shuts down, and is relieved in turn', async (t) => {
  const { fixture, partner, id } = await startStandby(t)
  partner.says = { ...PRIMARY, isLeaving: true }
  await until('the request', () => partner.heard?.request !== undefined)
  partner.says = { ...partner.says, activity: 'idle', granted: partner.heard?.request }
  await until('the start', () => partner.heard?.activity === 'starting')
  partner.says = { ...partner.says, isLeaving: false }
  await until('the takeover', () => partner.heard?.turn === 1)

  const yielded = fixture.agent.yieldToStandbys()
  await until('the notice', () => partner.heard?.isLeaving === true)
  partner.says = { ...PRIMARY, turn: 1, activity: 'idle', request: 'relief' }
  await until('the stop', () => statusOf(fixture, id)?.state === 'shutdown')
  partner.says = { ...partner.says, activity: 'starting' }
  await yielded
  t.is(statusOf(fixture, id)?.err, 'handing over to node partner')
})

suite.test('a primary that cannot start its task tells its partner', async (t) => {
  const { fixture, partner, id } = await startStandby(t, '/missing')
  partner.says = { ...PRIMARY, turn: 1, activity: 'idle' }
  await until('the report', () => partner.heard?.activity === 'stuck')
  t.like(statusOf(fixture, id), { state: 'failed', pair: { turn: 1 } })
})

suite.test('a standby that exits immediately does not become the primary', async (t) => {
  const { fixture, partner, id } = await startStandby(t, 'false')
  const options = { acceptsStale: true, signal: timeoutSignal() }
  await t.throwsAsync(fixture.agent.controls.takeOver(id, options), { message: /non-zero exit/ })
  t.is(partner.heard?.turn, 0)
})
