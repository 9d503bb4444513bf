import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, type ErrorCode } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { Store } from '../../store/store.ts'
import {
  ACK_TIMEOUT_MS,
  GRACE_MS_MIN,
  GRACE_MS_MAX,
  DrainBarrier,
  BATCH_WINDOW_MS,
  CONCURRENT_ROUNDS_MAX,
} from './drain-barrier.ts'
import { HUB_WAIT_MS, PEERS_PROGRAMMED_METHOD } from './hub-progress.ts'
import { CONCURRENT_REQUESTS_MAX, REQUEST_RETRY_MS, FALLBACK_DELAY_MS } from './peer-progress.ts'
import type { DrainPeers } from './peer-progress.ts'
import { Progress, combineProgress } from './progress.ts'
import {
  RESPONSE_TIMEOUT_MS,
  ProgressServer,
  PROGRAMMED_METHOD,
  type ProgressMessage,
} from './drain-request.ts'
import { parseBody } from '../../base/mesh-method.ts'

const neverAborted = new AbortController().signal

/** Whether a promise has settled after all pending microtasks have run. */
async function isSettled(promise: Promise<unknown>): Promise<boolean> {
  let done = false
  const end = (): void => void (done = true)
  promise.then(end, end)
  await setImmediate()
  return done
}

function createProgress(index: number): { store: Store; progress: Progress } {
  const store = new Store()
  const progress = new Progress(store)
  store.skip(index)
  progress.begin()
  progress.end()
  return { store, progress }
}

test('progress is 0 before the first pass; after it, no-op entries count as applied at once', async (t) => {
  const store = new Store()
  const progress = new Progress(store)
  store.skip(7)
  t.is(progress.index, 0)
  progress.begin()
  t.is(progress.index, 0)
  progress.end()
  t.is(progress.index, 7)
  const reached = progress.waitForIndex(9, { signal: neverAborted })
  store.skip(8)
  t.false(await isSettled(reached))
  store.skip(9)
  t.true(await isSettled(reached))
})

test('an entry counts as applied once the first pass that began after it has ended', async (t) => {
  const { store, progress } = createProgress(4)
  store.skip(5)
  progress.markDirty()
  const reached = [5, 6].map((index) => progress.waitForIndex(index, { signal: neverAborted }))
  t.is(progress.index, 4)
  progress.begin()
  store.skip(6)
  progress.markDirty()
  t.is(progress.index, 4)
  progress.end()
  t.is(progress.index, 5)
  t.deepEqual(await Promise.all(reached.map((item) => isSettled(item))), [true, false])
  progress.begin()
  store.skip(7)
  progress.end()
  t.is(progress.index, 7)
  t.true(await isSettled(reached[1] ?? Promise.resolve()))
})

test('a local change during a pass counts as applied only after the next pass', async (t) => {
  const { store, progress } = createProgress(4)
  store.skip(5)
  progress.markDirty()
  progress.begin()
  progress.markDirty()
  const reached = progress.waitForIndex(store.index, { signal: neverAborted })
  progress.end()
  t.is(progress.index, 4)
  t.false(await isSettled(reached))
  progress.begin()
  progress.end()
  t.is(progress.index, 5)
  t.true(await isSettled(reached))
})

test('combined progress waits for all reconcilers, and rejects on abort or stop', async (t) => {
  const [item, other] = [createProgress(3), createProgress(3)]
  const both = combineProgress([item.progress, other.progress])
  other.progress.markDirty()
  t.is(both.index, 2)
  const controller = new AbortController()
  const reached = [
    both.waitForIndex(3, { signal: controller.signal }),
    both.waitForIndex(3, { signal: neverAborted }),
  ]
  t.false(await isSettled(Promise.race(reached)))
  controller.abort(new SwarmError('ABORTED', 'gone'))
  other.progress.stop()
  const codes = await Promise.all(reached.map((promise) => errorCode(promise)))
  t.deepEqual(codes, ['ABORTED', 'SHUTTING_DOWN'])
  t.is(await errorCode(both.waitForIndex(1, { signal: neverAborted })), 'SHUTTING_DOWN')
})

async function errorCode(promise: Promise<unknown>): Promise<string> {
  try {
    await promise
    return 'none'
  } catch (error) {
    return error instanceof SwarmError ? error.code : String(error)
  }
}

test('a lagging node responds once it has caught up, or times out', async (t) => {
  const clock = new ManualClock()
  const { store, progress } = createProgress(3)
  const server = new ProgressServer({ clock, own: () => progress })
  t.deepEqual(await server.handle({ index: 2 }), { index: 3 })
  const answer = server.handle({ index: 5 })
  t.false(await isSettled(answer))
  store.skip(5)
  progress.markDirty()
  t.false(await isSettled(answer), 'the replica has caught up but the kernel has not')
  progress.begin()
  store.skip(6)
  progress.end()
  t.deepEqual(await answer, { index: 6 })
  const late = server.handle({ index: 7 })
  const code = errorCode(late)
  await clock.advance(RESPONSE_TIMEOUT_MS)
  t.is(await code, 'TIMED_OUT')
  t.is(clock.pending, 0)
  for (const body of [undefined, {}, { index: '3' }, { index: -1 }, { index: 1.5 }]) {
    t.throws(() => parseBody(PROGRAMMED_METHOD.request, body, 'body'), { code: 'INVALID_ARGUMENT' })
  }
  const notStarted = new ProgressServer({ clock, own: () => undefined })
  t.is(await errorCode(notStarted.handle({ index: 0 })), 'UNAVAILABLE')
})

interface PendingRequest {
  readonly nodeId: string
  readonly index: number
  respond(index?: number): void
  fail(code: ErrorCode): void
}

/** Fake peers whose responses the test controls. */
class FakePeers {
  readonly nodes: Set<string>
  /** The requests that have not been answered yet. */
  open: PendingRequest[] = []
  requests = 0
  maxConcurrent = 0
  /** The hub of each node that has no link. */
  readonly hubs = new Map<string, string>()
  requestHub: DrainPeers['requestHub'] = () =>
    Promise.reject(new SwarmError('UNIMPLEMENTED', 'no such method'))

  constructor(count: number) {
    this.nodes = new Set(Array.from({ length: count }, (_, index) => `n${index}`))
  }

  connectedPeers(): readonly string[] {
    return [...this.nodes]
  }

  hubOf(nodeId: string): string | undefined {
    return this.hubs.get(nodeId)
  }

  request(
    nodeId: string,
    { index }: ProgressMessage,
    options: { readonly signal: AbortSignal },
  ): Promise<ProgressMessage> {
    const { promise, resolve, reject } = Promise.withResolvers<ProgressMessage>()
    const close = (): void => void (this.open = this.open.filter((item) => item !== request))
    const request = {
      nodeId,
      index,
      respond: (reached = index) => (close(), resolve({ index: reached })),
      fail: (code: ErrorCode) => (close(), reject(new SwarmError(code, `node ${nodeId}`))),
    }
    options.signal.addEventListener('abort', () => request.fail('ABORTED'))
    this.open.push(request)
    this.requests += 1
    this.maxConcurrent = Math.max(this.maxConcurrent, this.open.length)
    return promise
  }

  /** Returns the open request to a node. */
  requestTo(nodeId: string): PendingRequest {
    const found = this.open.find((item) => item.nodeId === nodeId)
    if (found === undefined) throw new Error(`no open request to ${nodeId}`)
    return found
  }
}

function createFixture(count: number, clock = new ManualClock()) {
  const peers = new FakePeers(count)
  const { store, progress } = createProgress(9)
  const warnings: object[] = []
  const log = { ...silentLogger, warn: (fields: object) => void warnings.push(fields) }
  const barrier = new DrainBarrier({ clock, peers, store, log, own: () => progress })
  const waitForDrain = (index: number): Promise<void> =>
    barrier.waitUntilDrained(index, { reach: 'swarm', signal: neverAborted })
  return { clock, peers, store, progress, warnings, barrier, waitForDrain }
}

test('a task waits for every connected node, and then for in-flight connections', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(3)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  t.deepEqual(
    peers.open.map(({ nodeId, index }) => [nodeId, index]),
    [
      ['n0', 9],
      ['n1', 9],
      ['n2', 9],
    ],
  )
  for (const request of peers.open) request.respond()
  await clock.advance(GRACE_MS_MIN - 1)
  t.false(await isSettled(waiting))
  await clock.advance(1)
  t.true(await isSettled(waiting))
  t.is(clock.pending, 0)
})

test('tasks that stop at the same time share one request per node', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(10)
  const waiting = Promise.all(Array.from({ length: 100 }, (_, index) => waitForDrain(1 + index)))
  await clock.advance(BATCH_WINDOW_MS)
  t.is(peers.requests, 10)
  t.true(peers.open.every(({ index }) => index === 100))
  for (const request of peers.open) request.respond()
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
})

test('a node has one request at a time, and later waiters share the next one', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(1)
  const first = waitForDrain(5)
  await clock.advance(BATCH_WINDOW_MS)
  const later: Promise<void>[] = []
  for (let index = 6; index < 6 + 2 * CONCURRENT_ROUNDS_MAX; index += 1) {
    later.push(waitForDrain(index))
    await clock.advance(BATCH_WINDOW_MS)
  }
  t.is(peers.requests, 1)
  peers.requestTo('n0').respond(7)
  await clock.advance(GRACE_MS_MAX)
  t.true(
    await isSettled(Promise.all([first, ...later.slice(0, 2)])),
    'the response covers later indexes too',
  )
  t.false(await isSettled(later[2] ?? Promise.resolve()))
  t.is(peers.requests, 2)
  t.true(peers.requestTo('n0').index >= 5 + CONCURRENT_ROUNDS_MAX)
  while (peers.open.length > 0) {
    peers.requestTo('n0').respond()
    await clock.advance(BATCH_WINDOW_MS)
  }
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(Promise.all(later)))
  t.true(peers.requests <= 4, `${peers.requests} requests`)
})

test('requests to a thousand nodes are sent with limited concurrency', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(1_000)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  t.is(peers.open.length, CONCURRENT_REQUESTS_MAX)
  while (peers.open.length > 0) {
    for (const request of peers.open) request.respond()
    await setImmediate()
  }
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.is(peers.requests, 1_000)
  t.is(peers.maxConcurrent, CONCURRENT_REQUESTS_MAX)
})

test('a task does not wait for a node that is disconnected or disconnects', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(2)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  peers.requestTo('n0').respond()
  peers.nodes.delete('n1')
  peers.requestTo('n1').fail('UNAVAILABLE')
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  peers.nodes.clear()
  const alone = waitForDrain(9)
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(alone))
  t.is(peers.requests, 2)
})

test('a request is retried if the node is busy or its link has changed', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(1)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  for (const code of ['UNAVAILABLE', 'RESOURCE_EXHAUSTED'] as const) {
    peers.requestTo('n0').fail(code)
    await clock.advance(REQUEST_RETRY_MS)
  }
  peers.requestTo('n0').respond()
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.is(peers.requests, 3)
})

test('an older node that does not support the request gets a fixed delay', async (t) => {
  const { clock, peers, waitForDrain } = createFixture(1)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  peers.requestTo('n0').fail('UNIMPLEMENTED')
  await clock.advance(FALLBACK_DELAY_MS - 1)
  await clock.advance(GRACE_MS_MIN - 1)
  t.false(await isSettled(waiting))
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.is(peers.requests, 1)
})

test('a task waits for an unresponsive node until the timeout, which is logged', async (t) => {
  const { clock, peers, waitForDrain, warnings } = createFixture(2)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  peers.requestTo('n0').respond()
  await clock.advance(ACK_TIMEOUT_MS - 1)
  t.false(await isSettled(waiting))
  await clock.advance(1 + GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.deepEqual(warnings, [{ count: 1, nodes: ['n1'], index: 9 }])
})

test('a task that only this node routes to waits only for the local balancers', async (t) => {
  const { clock, peers, progress, barrier } = createFixture(1)
  progress.markDirty()
  const waiting = barrier.waitUntilDrained(3, { reach: 'node', signal: neverAborted })
  await clock.advance(GRACE_MS_MAX)
  t.false(await isSettled(waiting))
  progress.begin()
  progress.end()
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.is(peers.requests, 0)
  progress.markDirty()
  const late = barrier.waitUntilDrained(3, { reach: 'node', signal: neverAborted })
  await clock.advance(ACK_TIMEOUT_MS + GRACE_MS_MAX)
  t.true(await isSettled(late), 'a hung kernel does not keep a task alive')
  progress.stop()
  const stopped = barrier.waitUntilDrained(3, { reach: 'node', signal: neverAborted })
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(stopped))
})

test('an abort takes effect immediately, and closing releases all waiters and timers', async (t) => {
  const { clock, peers, barrier, waitForDrain } = createFixture(1)
  const shutdown = new AbortController()
  const abortedCode = errorCode(
    barrier.waitUntilDrained(9, { reach: 'swarm', signal: shutdown.signal }),
  )
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  shutdown.abort(new SwarmError('SHUTTING_DOWN', 'agent: stopping'))
  t.is(await abortedCode, 'SHUTTING_DOWN')
  t.is(peers.open.length, 1)
  barrier.close()
  const after = waitForDrain(10)
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(Promise.all([waiting, after])))
  t.is(peers.open.length, 0)
  t.is(clock.pending, 0)
})

/** A worker that is linked only to the hubs n0 and n1, and at first reaches the rest through n0. */
function createSparseFixture(count: number) {
  const worker = createFixture(count)
  const hubs = [createFixture(count, worker.clock), createFixture(count, worker.clock)] as const
  const useHub = (hub: string): void => {
    for (let node = 2; node < count; node += 1) worker.peers.hubs.set(`n${node}`, hub)
  }
  useHub('n0')
  const firstHubDeath = Promise.withResolvers<never>()
  worker.peers.requestHub = (hub, body, { signal }) =>
    rejectOnAbort(
      signal,
      hub === 'n0'
        ? Promise.race([hubs[0].barrier.hubServer.handle(body), firstHubDeath.promise])
        : hubs[1].barrier.hubServer.handle(body),
    )
  return { ...worker, hubs, useHub, firstHubDeath }
}

/** Responds to all requests, except those to `slowNode`. */
async function respondToAll(peers: FakePeers, slowNode?: string): Promise<void> {
  const answerable = (): PendingRequest[] => peers.open.filter(({ nodeId }) => nodeId !== slowNode)
  while (answerable().length > 0) {
    for (const request of answerable()) request.respond()
    await setImmediate()
  }
}

test('a worker queries only its linked peers, and a hub queries the rest once', async (t) => {
  const { clock, peers, hubs, waitForDrain, warnings } = createSparseFixture(300)
  const first = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  const second = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  await respondToAll(peers)
  await respondToAll(hubs[0].peers, 'n7')
  await clock.advance(2 * HUB_WAIT_MS)
  t.false(await isSettled(Promise.race([first, second])))
  await respondToAll(hubs[0].peers)
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(Promise.all([first, second])))
  t.deepEqual([peers.requests, hubs[0].peers.requests, warnings], [2, 298, []])
})

test('another hub takes over if a hub dies, stops or loses its link to a node', async (t) => {
  for (const failure of ['dies', 'stops', 'loses a link']) {
    const { clock, peers, hubs, useHub, firstHubDeath, waitForDrain } = createSparseFixture(4)
    const waiting = waitForDrain(9)
    await clock.advance(BATCH_WINDOW_MS)
    await respondToAll(peers)
    await respondToAll(hubs[0].peers, 'n3')
    if (failure === 'dies') firstHubDeath.reject(new SwarmError('UNAVAILABLE', 'link lost'))
    if (failure === 'stops') hubs[0].barrier.close()
    if (failure === 'loses a link') {
      hubs[0].peers.hubs.set('n3', 'n1')
      hubs[0].peers.requestTo('n3').fail('UNAVAILABLE')
    }
    await clock.advance(GRACE_MS_MAX + 2 * REQUEST_RETRY_MS)
    t.false(await isSettled(waiting), failure)
    if (failure === 'loses a link') t.deepEqual(hubs[0].peers.open, [], 'a hub opens no link')
    useHub('n1')
    await clock.advance(REQUEST_RETRY_MS)
    hubs[1].peers.requestTo('n3').respond()
    await respondToAll(hubs[1].peers)
    await clock.advance(GRACE_MS_MAX)
    t.true(await isSettled(waiting), failure)
  }
})

test('a node whose link closes is confirmed by a hub, unless it is unreachable', async (t) => {
  const { clock, peers, hubs, waitForDrain, warnings } = createSparseFixture(3)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  peers.requestTo('n0').respond()
  peers.hubs.set('n1', 'n0')
  peers.requestTo('n1').fail('UNAVAILABLE')
  for (const view of [peers, hubs[0].peers]) view.nodes.delete('n2')
  hubs[0].peers.requestTo('n2').fail('UNAVAILABLE')
  await clock.advance(GRACE_MS_MAX + 2 * REQUEST_RETRY_MS)
  t.false(await isSettled(waiting))
  hubs[0].peers.requestTo('n1').respond()
  await clock.advance(GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.deepEqual([peers.requests, warnings], [2, []])
})

test('a timeout names the slow node behind a hub', async (t) => {
  const { clock, peers, hubs, waitForDrain, warnings } = createSparseFixture(5)
  const waiting = waitForDrain(9)
  await clock.advance(BATCH_WINDOW_MS)
  await respondToAll(peers)
  await respondToAll(hubs[0].peers, 'n3')
  await clock.advance(ACK_TIMEOUT_MS + GRACE_MS_MAX)
  t.true(await isSettled(waiting))
  t.deepEqual(warnings, [{ count: 1, nodes: ['n3'], index: 9 }])
  for (const body of [{ index: 1 }, { index: 1, nodeIds: [1] }, { nodeIds: [] }])
    t.throws(() => parseBody(PEERS_PROGRAMMED_METHOD.request, body, 'body'), {
      code: 'INVALID_ARGUMENT',
    })
})
