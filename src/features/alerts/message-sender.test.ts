import test from 'ava'
import { SwarmError, type ErrorCode } from '../../base/errors.ts'
import { createWebhook } from '../../control/commands/webhook-commands.ts'
import { LocalSwarm } from '../../api/testing/fixture.ts'
import { MessageSender } from './message-sender.ts'
import { HttpStatusError, requestedDelayMs, type ErrorResponse } from './http-status-error.ts'
import { memoryMeshes } from '../../mesh/testing/memory-meshes.ts'
import { guarded } from '../../base/mesh-method.ts'
import { POST_METHOD } from './methods.ts'

const { signal } = new AbortController()
const REQUEST = { webhookId: 'ops', message: { notices: [], dropped: 0, reporter: '' } }

function errorResponse(status: number, retryAfterMs = 0): ErrorResponse {
  return { status, retryAfterMs }
}

/** Creates the sender of manager `a`. Its peers are the managers `b` and `c` and a worker. */
async function setUp(failures: Readonly<Record<string, ErrorCode | ErrorResponse>>) {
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
  const attempt = (nodeId: string): Promise<ErrorResponse | undefined> => {
    tried.push(nodeId)
    const failure = failures[nodeId]
    if (typeof failure === 'string') return Promise.reject(new SwarmError(failure, nodeId))
    return Promise.resolve(failure)
  }
  const peer = (nodeId: string) => {
    return { nodeId, reachable: nodeId !== swarm.status().nodeId, sinceMs: 0, link: 'up' } as const
  }
  const meshOf = memoryMeshes(() => true)
  for (const id of ['b', 'c', 'worker']) meshOf(id).handle(POST_METHOD, () => attempt(id))
  const mesh = { ...meshOf('a'), peer }
  const client = {
    async post(): Promise<void> {
      const response = await attempt('a')
      if (response !== undefined) throw new HttpStatusError(response)
    },
  }
  return { sender: new MessageSender({ nodeId: 'a', store: swarm.store, mesh, client }), tried }
}

test('the manager that delivered a message is tried first the next time', async (t) => {
  const { sender, tried } = await setUp({ a: 'UNAVAILABLE', b: 'TIMED_OUT' })
  t.is(await sender.send(REQUEST, signal), 'c')
  t.is(await sender.send(REQUEST, signal), 'c')
  t.deepEqual(tried, ['a', 'b', 'c', 'c'])
})

test("if every manager fails, the error is this node's own and no worker is asked", async (t) => {
  const { sender, tried } = await setUp({ a: 'UNAVAILABLE', b: 'NOT_FOUND', c: 'TIMED_OUT' })
  await t.throwsAsync(sender.send(REQUEST, signal), { message: 'a' })
  t.deepEqual(tried, ['a', 'b', 'c'])
})

test('a message that the receiver has rejected is not sent by other managers', async (t) => {
  const { sender, tried } = await setUp({ a: errorResponse(404) })
  await t.throwsAsync(sender.send(REQUEST, signal), { code: 'FAILED_PRECONDITION' })
  t.deepEqual(tried, ['a'])
})

test('a manager that has failed is no longer tried first', async (t) => {
  const failures: Record<string, ErrorCode | ErrorResponse> = { a: 'UNAVAILABLE' }
  const { sender, tried } = await setUp(failures)
  t.is(await sender.send(REQUEST, signal), 'b')
  delete failures['a']
  failures['b'] = errorResponse(404)
  await t.throwsAsync(sender.send(REQUEST, signal), { message: /404/ })
  t.is(await sender.send(REQUEST, signal), 'a')
  t.deepEqual(tried, ['a', 'b', 'b', 'a'])
})

test('managers behind a captive portal or a filtering proxy are skipped', async (t) => {
  for (const status of [302, 403, 407, 511]) {
    const { sender } = await setUp({ a: errorResponse(status), b: errorResponse(status) })
    t.is(await sender.send(REQUEST, signal), 'c')
  }
})

test("the receiver's status and Retry-After are passed on between managers", async (t) => {
  const response = errorResponse(503, 120_000)
  const { sender } = await setUp({ a: errorResponse(502), b: response, c: 'TIMED_OUT' })
  t.is(requestedDelayMs(await t.throwsAsync(sender.send(REQUEST, signal))), 120_000)
  t.deepEqual(await (await setUp({ a: response })).sender.relay(REQUEST, signal), response)
})

test('a relayed request must be well-formed and name a webhook', async (t) => {
  const { sender, tried } = await setUp({})
  const relay = guarded(
    POST_METHOD,
    () => true,
    (request) => sender.relay(request, signal),
  )
  await t.throwsAsync(relay({ webhookId: 'ops' }, 'b'), { code: 'INVALID_ARGUMENT' })
  await t.throwsAsync(sender.relay({ ...REQUEST, webhookId: 'x' }, signal), { code: 'NOT_FOUND' })
  await sender.relay(REQUEST, signal)
  t.deepEqual(tried, ['a'])
})
