/** Connects the real client to a real mesh, with a small HTTP server in place of the API. */
import { randomBytes } from 'node:crypto'
import { createServer } from 'node:http'
import { duplexPair, Readable, type Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import test, { type ExecutionContext } from 'ava'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/identifiers.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { until } from '../../../base/testing/until.ts'
import { issueCertificate } from '../../../identity/certificate.ts'
import { newClusterRoot } from '../../../identity/cluster-root.ts'
import { describeMultiaddr } from '../../../mesh/addresses.ts'
import { NON_MEMBER_CHECK_MS, NON_MEMBER_TIMEOUT_MS } from '../../../mesh/links/non-members.ts'
import { loopbackMesh } from '../../../mesh/testing/swarm.ts'
import { clusterDraft } from '../../../store/testing/fixtures.ts'
import { testLoops } from '../../../store/testing/loops.ts'
import { Replica } from '../../../store/testing/replica.ts'
import { KeyClient } from '../cli/key-client.ts'
import { formatKey } from './key-string.ts'
import { HEARTBEAT_MS } from './protocol.ts'
import { KeyServer } from './server.ts'

const root = newClusterRoot(systemRandom)

/** Echoes a request's body, refuses it unread, or starts a response that never ends. */
function connect(): Duplex {
  const [near, far] = duplexPair()
  near.once('close', () => far.destroy())
  far.once('close', () => near.destroy())
  createServer((request, response) => {
    if (request.url?.endsWith('/echo')) request.pipe(response)
    else if (request.url?.endsWith('/refuse')) response.writeHead(403).end('not yours')
    else response.write('line\n')
  }).emit('connection', far)
  return near
}

/** Starts a manager whose heartbeats are frequent, and whose time can be moved forward. */
async function startManager(t: ExecutionContext) {
  const state = { skippedMs: 0, checks: 0, hasLeader: true, warnings: 0 }
  const clock: Clock = {
    ...systemClock,
    monotonicMs: () => systemClock.monotonicMs() + state.skippedMs,
    after(delayMs, callback) {
      if (delayMs === NON_MEMBER_CHECK_MS) state.checks += 1
      return systemClock.after(delayMs === HEARTBEAT_MS ? 20 : delayMs, callback)
    },
  }
  const replica = new Replica()
  const { store } = replica
  const spec = { Name: 'ci', Stacks: ['shop'], Allow: [] }
  const object = { id: 'ci', spec, hash: sha256Hex('horse'), imageOwners: {} }
  replica.apply([{ type: 'create', table: 'cluster', object: clusterDraft() }])
  replica.apply([{ type: 'create', table: 'deployKeys', object }])
  const mesh = await loopbackMesh({}, clock)
  const certificate = issueCertificate(root, {
    peerId: mesh.self.peerId,
    role: 'manager',
    serial: 1,
  })
  const read = <T>(reader: (index: never) => T): Promise<T> =>
    state.hasLeader
      ? Promise.resolve(reader(0 as never))
      : Promise.reject(new SwarmError('TIMED_OUT', 'read'))
  const proofs = { ownProof: () => ({ certificate, roots: [] }) }
  const member = {
    store,
    mesh,
    proofs,
    role: 'manager',
    raft: { read },
    loops: testLoops({ store, clock }),
  } as const
  const log = { ...silentLogger, warn: () => void (state.warnings += 1) }
  const server = new KeyServer({ clock, log, member, connect })
  const unused = (): never => t.fail('nothing joins')
  mesh.serveJoins({ rootPublicKey: unused, certificate: unused, secrets: unused, admit: unused })
  mesh.serveClients({
    onLogin: (...login) => void server.serve(...login),
    onApi: (...request) => void server.maybeConnect(...request),
  })
  t.teardown(async () => {
    await server[Symbol.asyncDispose]()
    await mesh.close()
  })
  return { state, replica, address: describeMultiaddr(mesh.self.addresses[0] ?? '') }
}

function clientOf(
  t: ExecutionContext,
  managers: readonly { address: string }[],
  secret = 'horse',
): KeyClient {
  const addresses = managers.map(({ address }) => address)
  const key = formatKey({ rootPublicKey: root.publicKey, secret, addresses })
  const console = { isTerminal: false, columns: 80, write: () => {}, writeError: () => {} }
  const context = {
    console,
    environment: {},
    now: Date.now,
    interruption: () => new AbortController().signal,
  }
  const client = new KeyClient(context, { key, command: 'test' })
  t.teardown(() => client[Symbol.asyncDispose]())
  return client
}

const echo = (client: KeyClient, body: unknown): Promise<unknown> =>
  client.call('POST', '/echo', { body })

/** Resolves once the response has begun. */
async function follow(client: KeyClient): Promise<AsyncGenerator<Uint8Array>> {
  const chunks = client.download('/follow')
  await chunks.next()
  return chunks
}

test('large and concurrent requests arrive intact, and so does the refusal of an upload', async (t) => {
  const client = clientOf(t, [await startManager(t)])
  const bytes = randomBytes(4 << 20)
  t.true(
    bytes.equals(
      await buffer(await client.open('POST', '/echo', { source: Readable.from([bytes]) })),
    ),
  )
  const numbers = Array.from({ length: 200 }, (_, index) => index)
  t.deepEqual(await Promise.all(numbers.map((number) => echo(client, number))), numbers)
  await t.throwsAsync(client.open('POST', '/refuse', { source: Readable.from([bytes]) }), {
    message: 'not yours',
  })
})

test('a stream outlasts the time limit of non-members, but not its key', async (t) => {
  const manager = await startManager(t)
  const client = clientOf(t, [manager])
  const chunks = await follow(client)
  const { state } = manager
  state.skippedMs += 2 * NON_MEMBER_TIMEOUT_MS
  state.checks = 0
  await until(() => state.checks > 2)
  manager.replica.apply([{ type: 'remove', table: 'deployKeys', id: 'ci' }])
  await t.throwsAsync(chunks.next(), {
    message: /before the command finished: the key ci was removed/,
  })
  await t.throwsAsync(echo(client, 1), { message: /refused the key in SKEIN_KEY/ })
})

test('a manager without a leader ends its connections and refuses new ones, so another takes over', async (t) => {
  const [first, second] = [await startManager(t), await startManager(t)]
  const client = clientOf(t, [first, second])
  const chunks = await follow(client)
  first.state.hasLeader = false
  first.state.skippedMs += 61_000
  await t.throwsAsync(chunks.next(), { message: /cannot reach a leader/ })
  t.is(await echo(client, 1), 1)
  t.is(client.host, `skein://${second.address}`)
})

test('repeated failures are logged once', async (t) => {
  const manager = await startManager(t)
  const client = clientOf(t, [manager], 'wrong')
  for (let count = 0; count < 3; count++) {
    await t.throwsAsync(echo(client, 1), { message: /did not issue it/ })
    // The test may be slow, but the manager's time must not move on.
    manager.state.skippedMs -= 3_600_000
  }
  t.is(manager.state.warnings, 1)
})
