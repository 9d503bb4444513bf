/** Tests `skein service rebalance` and its routes. The tests play the leader's part. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { send } from '../../../api/testing/client.ts'
import { defined } from '../../../base/assert.ts'
import { volume, withMounts } from '../../../control/testing/specs.ts'
import type { ServiceSpec } from '../../../store/specs/spec.ts'
import type { RebalanceStatus } from '../../../store/tables/rebalance-status.ts'
import { serviceSpec } from '../../../store/testing/fixtures.ts'
import { manager, skein } from '../../testing/skein.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'

const ON = { 'skein.rebalance': 'on' }

async function start(t: ExecutionContext) {
  const callers = { identify: () => ({ user: 'ann', access: 'change' as const }) }
  const fixture = await manager({ callers })
  t.teardown(() => fixture.close())
  const { store, proposer } = fixture.swarm
  const call = (method: string, path: string, body?: unknown) =>
    send(fixture.socketPath, { method, path, body })
  const create = async (spec: ServiceSpec) => (await call('POST', '/services/create', spec)).text
  const inspect = async (name: string) =>
    (await call('GET', `/services/${name}`)).json() as ServiceJson
  /** Ends the service's rebalance with this result as soon as it is requested. */
  const answer = (name: string, result: Partial<RebalanceStatus>): void => {
    const stop = store.onCommit(() => {
      const service = defined(store.find('services', 'name', name)[0], 'service')
      const { meta, rebalanceRequest, ...rest } = service
      if (rebalanceRequest === undefined) return
      stop()
      const empty = { startedAt: '', moves: [], moved: 0, failed: 0, failedNodeIds: [] }
      const rebalanceStatus = {
        state: 'completed',
        message: 'balanced',
        ...empty,
        ...result,
      } as const
      const object = { ...rest, rebalanceStatus }
      queueMicrotask(() => {
        void proposer.propose([
          { type: 'update', table: 'services', object, version: meta.version },
        ])
      })
    })
  }
  return { fixture, call, create, inspect, answer }
}

test('a request is audited, can be cancelled, and changes nothing that a client deploys', async (t) => {
  const { call, create, inspect } = await start(t)
  await create(serviceSpec('web', 2))
  const { Spec, Version } = await inspect('web')
  t.is((await call('POST', '/skein/services/web/rebalance')).status, 204)
  const requested = await inspect('web')
  t.like(requested, { Spec, Version, PreviousSpec: undefined })
  t.is(requested.SkeinRebalance?.State, 'requested')
  t.regex((await call('GET', '/skein/audit')).text, /"ann".*"rebalanceRequest"/)
  t.is((await call('DELETE', '/skein/services/web/rebalance')).status, 204)
  t.is((await inspect('web')).SkeinRebalance, undefined)
  t.regex((await call('DELETE', '/skein/services/web/rebalance')).text, /no rebalance request/)
})

test('a service that cannot move is refused, and its label gives a warning', async (t) => {
  const { call, create } = await start(t)
  const bind = { Type: 'bind', Source: '/srv', Target: '/srv' } as const
  for (const [spec, reason] of [
    [serviceSpec('a', 1, { Mode: { Global: {} } }), 'a global service already runs'],
    [serviceSpec('b', 1, { Mode: { ReplicatedJob: {} } }), "a job's tasks run"],
    [withMounts(serviceSpec('c', 2), volume('data')), 'the nodes that hold volume data'],
    [withMounts(serviceSpec('d', 2), bind), 'may keep data in the bind mount /srv'],
  ] as const) {
    t.regex(await create({ ...spec, Labels: ON }), new RegExp(`has no effect.*${reason}`))
    const { status, text } = await call('POST', `/skein/services/${spec.Name}/rebalance`)
    t.is(status, 400)
    t.regex(text, new RegExp(`cannot be rebalanced: .*${reason}`))
  }
  const Labels = { 'skein.rebalance': 'yes' }
  t.regex(await create(serviceSpec('e', 1, { Labels })), /is not one of \\"on\\", \\"off\\"/)
})

test('the command reports the result of each service', async (t) => {
  const { fixture, create, answer } = await start(t)
  for (const name of ['even', 'web', 'bad']) await create(serviceSpec(name, 2, { Labels: ON }))
  const fromNodeId = fixture.swarm.status().nodeId
  const toNodeId = await fixture.swarm.addNode({
    role: 'worker',
    host: '127.0.0.2',
    hostname: 'pi',
  })
  const move = { slot: 2, fromNodeId, toNodeId, oldTaskId: 'a', newTaskId: 'b' }
  answer('even', {})
  answer('web', { moved: 1, moves: [{ ...move, state: 'moved' }] })
  const message = 'paused due to failure or early termination of task b'
  answer('bad', { state: 'paused', message, failed: 1, moves: [{ ...move, state: 'failed' }] })
  const { exitCode, out, err } = await skein(fixture, 'service', 'rebalance', 'even', 'web', 'bad')
  t.deepEqual(out.trimEnd().split('\n').slice(3), [
    'Service even is already balanced',
    'overall progress: 1 replica moved',
    'web.2: goose -> pi: moved',
    'Service web is balanced: 1 replica moved',
    'overall progress: 0 replicas moved',
    'bad.2: goose -> pi: failed',
  ])
  t.regex(err, /^Service bad was not fully rebalanced \(0 replicas moved, 1 failed\): paused/)
  t.is(exitCode, 1)
  const { out: status } = await skein(fixture, 'status')
  t.true(status.includes(`: rebalancing ${message}\n`), status)
})

test('the command stops waiting after --timeout and leaves the request in place', async (t) => {
  const { fixture, create, inspect } = await start(t)
  await create(serviceSpec('web', 2))
  const { exitCode, err } = await skein(fixture, 'service', 'rebalance', '--timeout=1ms', 'web')
  t.is(exitCode, 1)
  t.regex(err, /^Timed out.*\nweb: waiting for the leader\n[^]*rebalance --cancel web/)
  t.is((await inspect('web')).SkeinRebalance?.State, 'requested')
})
