import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import type { ErrorCode } from '../../base/errors.ts'
import { createWebhook } from '../../control/commands/webhook-commands.ts'
import { LocalSwarm } from '../../api/testing/fixture.ts'
import { Courier } from './courier.ts'
import { RefusalError, requestedDelayMs } from './refusal.ts'
import type { Refusal } from './refusal.ts'

const { signal } = new AbortController()
const REQUEST = { webhookId: 'ops', message: { notices: [], dropped: 0, reporter: '' } }

function refused(status: number, retryAfterMs = 0): Refusal {
  return { status, retryAfterMs }
}

/** Creates the courier of manager `a`. Its peers are the managers `b` and `c` and a worker. */
async function setUp(failures: Readonly<Record<string, ErrorCode | Refusal>>) {
  const swarm = new LocalSwarm()
  await swarm.init({
    listenAddress: '',
    advertiseAddress: '',
    forceNewCluster: false,
    availability: 'active',
    addressPools: [],
    subnetSize: 24,
  })
  for (const id of ['a', 'b', 'c', 'worker']) {
    await swarm.addNode({ id, role: id === 'worker' ? id : 'manager', host: '127.0.0.1' })
  }
  const spec = { Name: 'ops', Type: 'json', ForMs: 1 } as const
  await swarm.proposer.propose(createWebhook({ id: 'ops', spec, url: 'http://hooks.invalid/' }))
  const tried: string[] = []
  const attempt = (nodeId: string): Promise<Refusal | undefined> => {
    tried.push(nodeId)
    const failure = failures[nodeId]
    if (typeof failure === 'string') return Promise.reject(new SwarmError(failure, nodeId))
    return Promise.resolve(failure)
  }
  const peer = (nodeId: string) => {
    return { nodeId, reachable: nodeId !== swarm.status().nodeId, sinceMs: 0, link: 'up' } as const
  }
  const mesh = { request: attempt, peer }
  const client = {
    async post(): Promise<void> {
      const refusal = await attempt('a')
      if (refusal !== undefined) throw new RefusalError(refusal)
    },
  }
  return { courier: new Courier({ nodeId: 'a', store: swarm.store, mesh, client }), tried }
}

test('the manager that got through is tried first the next time', async (t) => {
  const { courier, tried } = await setUp({ a: 'UNAVAILABLE', b: 'TIMED_OUT' })
  t.is(await courier.send(REQUEST, signal), 'c')
  t.is(await courier.send(REQUEST, signal), 'c')
  t.deepEqual(tried, ['a', 'b', 'c', 'c'])
})

test("if no manager gets through, the error is this node's own and no worker is asked", async (t) => {
  const { courier, tried } = await setUp({ a: 'UNAVAILABLE', b: 'NOT_FOUND', c: 'TIMED_OUT' })
  await t.throwsAsync(courier.send(REQUEST, signal), { message: 'a' })
  t.deepEqual(tried, ['a', 'b', 'c'])
})

test('a message that the receiver has rejected is not sent by other managers', async (t) => {
  const { courier, tried } = await setUp({ a: refused(404) })
  await t.throwsAsync(courier.send(REQUEST, signal), { code: 'FAILED_PRECONDITION' })
  t.deepEqual(tried, ['a'])
})

test('a manager that has failed is no longer tried first', async (t) => {
  const failures: Record<string, ErrorCode | Refusal> = { a: 'UNAVAILABLE' }
  const { courier, tried } = await setUp(failures)
  t.is(await courier.send(REQUEST, signal), 'b')
  delete failures['a']
  failures['b'] = refused(404)
  await t.throwsAsync(courier.send(REQUEST, signal), { message: /404/ })
  t.is(await courier.send(REQUEST, signal), 'a')
  t.deepEqual(tried, ['a', 'b', 'b', 'a'])
})

test('managers behind a captive portal or a filtering proxy are passed over', async (t) => {
  for (const status of [302, 403, 407, 511]) {
    const { courier } = await setUp({ a: refused(status), b: refused(status) })
    t.is(await courier.send(REQUEST, signal), 'c')
  }
})

test("the receiver's status and Retry-After are passed on between managers", async (t) => {
  const refusal = refused(503, 120_000)
  const { courier } = await setUp({ a: refused(502), b: refusal, c: 'TIMED_OUT' })
  t.is(requestedDelayMs(await t.throwsAsync(courier.send(REQUEST, signal))), 120_000)
  t.deepEqual(await (await setUp({ a: refusal })).courier.relay(REQUEST, signal), refusal)
})

test('a relayed request must be well-formed and name a webhook', async (t) => {
  const { courier, tried } = await setUp({})
  await t.throwsAsync(courier.relay({ webhookId: 'ops' }, signal), { code: 'INVALID_ARGUMENT' })
  await t.throwsAsync(courier.relay({ ...REQUEST, webhookId: 'x' }, signal), { code: 'NOT_FOUND' })
  await courier.relay(REQUEST, signal)
  t.deepEqual(tried, ['a'])
})
