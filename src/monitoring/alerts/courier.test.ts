import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import type { ErrorCode } from '../../base/errors.ts'
import { createWebhook } from '../../control/commands/webhook-commands.ts'
import { LocalSwarm } from '../../api/testing/fixture.ts'
import { Courier } from './courier.ts'

const { signal } = new AbortController()
const REQUEST = { webhookId: 'ops', message: { notices: [], dropped: 0, reporter: '' } }

/** Creates the courier of manager `a`. Its peers are the managers `b` and `c` and a worker. */
async function setUp(failures: Readonly<Record<string, ErrorCode>>) {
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
  const attempt = (nodeId: string): Promise<void> => {
    tried.push(nodeId)
    const code = failures[nodeId]
    return code === undefined ? Promise.resolve() : Promise.reject(new SwarmError(code, nodeId))
  }
  const peer = (nodeId: string) => {
    return { nodeId, reachable: nodeId !== swarm.status().nodeId, sinceMs: 0, link: 'up' } as const
  }
  const mesh = { request: attempt, peer }
  const client = { post: () => attempt('a') }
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
  const { courier, tried } = await setUp({ a: 'FAILED_PRECONDITION' })
  await t.throwsAsync(courier.send(REQUEST, signal), { code: 'FAILED_PRECONDITION' })
  t.deepEqual(tried, ['a'])
})

test('a relayed request must be well-formed and name a webhook', async (t) => {
  const { courier, tried } = await setUp({})
  await t.throwsAsync(courier.relay({ webhookId: 'ops' }, signal), { code: 'INVALID_ARGUMENT' })
  await t.throwsAsync(courier.relay({ ...REQUEST, webhookId: 'x' }, signal), { code: 'NOT_FOUND' })
  await courier.relay(REQUEST, signal)
  t.deepEqual(tried, ['a'])
})
