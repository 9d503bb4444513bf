import { once } from 'node:events'
import * as fs from 'node:fs'
import { createConnection } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { at } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger as log } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { testRequiring } from '../../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../../base/testing/until.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { frameMessage } from '../../../formats/grpc-frames.ts'
import { tokenJwk } from '../../../store/spiffe-authority.ts'
import { CONTENT } from '../../../store/tables/secrets.ts'
import { RootKeys, generateRoot } from '../authority/root-keys.ts'
import { Credential, WALL_CHECK_MS } from './credential.ts'
import type { Svid } from './credential-files.ts'
import * as grpc from './grpc-server.ts'
import { BURST_MS, BYTES_PER_SECOND } from './input-budget.ts'
import { messages } from './messages.ts'
import { listenForTask } from './task-socket.ts'
import { WorkloadClient, first, next } from './testing/workload-client.ts'
import { validateToken, TOKEN_RATE, TOKEN_TIMEOUT_MS, WorkloadApi } from './workload-api.ts'
import type { TrustBundle } from '../trust-bundle.ts'

const ID = 'spiffe://example.org/shop/api'
const HOUR_MS = 3_600_000
const socketTest = testRequiring('procfs')

async function createRoot(id: string) {
  const root = await generateRoot(id, 'example.org')
  return { root, keys: await RootKeys.open(root, root[CONTENT] ?? new Uint8Array()) }
}
const [OLD, NEW] = [await createRoot('old'), await createRoot('new')]

function bundleOf(...roots: (typeof OLD)[]): TrustBundle {
  const jwks = JSON.stringify({ keys: roots.map(({ root }) => tokenJwk(root)) })
  return { trustDomain: 'example.org', roots: roots.map(({ root }) => root.certificate), jwks }
}

/** A node with one credential, whose manager, replica, disk and wall clock the test controls. */
class Node {
  readonly clock = new ManualClock()
  manager: 'up' | 'down' | 'silent' = 'up'
  signer = OLD
  replica: { bundle: TrustBundle | undefined; index: number } = { bundle: bundleOf(OLD), index: 10 }
  stored: Svid | undefined
  isDiskFull = false
  wallOffsetMs = 0
  /** This many readings of the monotonic clock are a millisecond behind. */
  earlyReadings = 0
  /** How far the managers' time is behind, and whether they know that. */
  managerTime = { lagMs: 0, isExpiryGuessed: false }
  requests = 0

  async open(t: ExecutionContext): Promise<Credential> {
    const { clock } = this
    const credential = await Credential.open(
      {
        clock: {
          monotonicMs: () => clock.monotonicMs() - Number(this.earlyReadings-- > 0),
          wallMs: () => clock.wallMs() + this.wallOffsetMs,
          after: (delayMs, callback) => clock.after(delayMs, callback),
        },
        random: seededRandom(1),
        log,
        files: {
          read: async () => this.stored,
          write: async (_name, svid) => {
            if (this.isDiskFull) throw new SwarmError('STORAGE_FULL', 'disk full')
            this.stored = svid
          },
        },
        readBundle: () => this.replica,
        requestCertificate: async (publicKey) => {
          await this.#ask()
          const { lagMs, isExpiryGuessed } = this.managerTime
          const subject = { spiffeId: ID, expiresMs: clock.wallMs() + 2 * HOUR_MS - lagMs }
          const certificate = await this.signer.keys.signCertificate(subject, publicKey)
          return { spiffeId: ID, certificate, lifetimeMs: 2 * HOUR_MS, isExpiryGuessed }
        },
      },
      { name: 'api', path: '/shop/api' },
    )
    t.teardown(() => credential.close())
    return credential
  }

  /** Advances the clock, and waits for the change that this causes. */
  async change(credential: Credential, durationMs = 0): Promise<void> {
    await Promise.all([credential.untilChanged(timeoutSignal()), this.clock.advance(durationMs)])
  }

  async issued(t: ExecutionContext): Promise<Credential> {
    const credential = await this.open(t)
    await this.change(credential)
    return credential
  }

  /** Serves a task whose directory has a path that is too long for a socket. */
  async serve(t: ExecutionContext) {
    const { clock } = this
    const credential = await this.issued(t)
    const root = fs.mkdtempSync(join(tmpdir(), 'skein-workload-'))
    t.teardown(() => fs.rmSync(root, { recursive: true }))
    const directory = join(root, 'long'.repeat(40))
    const requestToken = async (audience: readonly string[]) => {
      await this.#ask()
      const subject = { spiffeId: ID, expiresMs: clock.wallMs() + 300_000 }
      return { spiffeId: ID, token: await this.signer.keys.signToken(subject, audience) }
    }
    const api = new WorkloadApi({ clock, credential, requestToken })
    const listen = async () => {
      const server = new grpc.GrpcServer({ clock, log, handle: (call) => api.handle(call) })
      const listener = await listenForTask(server, directory)
      t.teardown(async () => await listener[Symbol.asyncDispose]())
    }
    await listen()
    fs.symlinkSync(join(directory, 'workload-api/mount'), join(root, 'mount'))
    const socket = join(root, 'mount/workload.sock')
    const connect = () => {
      const client = new WorkloadClient(socket)
      t.teardown(() => client[Symbol.dispose]())
      return client
    }
    return { credential, root, socket, listen, connect }
  }

  async #ask(): Promise<void> {
    this.requests += 1
    if (this.manager === 'down') throw new SwarmError('UNAVAILABLE', 'no manager is reachable')
    if (this.manager === 'silent') await new Promise(() => {})
  }
}

test('a certificate and its key are renewed at half the lifetime, although the clock says 1970', async (t) => {
  const node = new Node()
  node.wallOffsetMs = -node.clock.wallMs()
  const credential = await node.issued(t)
  const before = credential.svid
  await node.clock.advance(HOUR_MS - 1)
  t.is(node.requests, 1)
  await node.change(credential, 1)
  t.notDeepEqual(credential.svid?.privateKey, before?.privateKey)
  t.is(node.stored, credential.svid)
})

test('a certificate is renewed although its timer fires a moment early', async (t) => {
  for (const earlyReadings of [1, 2]) {
    const node = new Node()
    const credential = await node.issued(t)
    await node.clock.advance(HOUR_MS - 1)
    node.earlyReadings = earlyReadings
    await node.clock.advance(10)
    t.is(node.requests, 2)
    await credential.close()
  }
})

test('a wall clock that jumps ahead brings the renewal forward, but not into a loop', async (t) => {
  const node = new Node()
  const credential = await node.issued(t)
  node.wallOffsetMs = 1_000 * HOUR_MS
  await node.change(credential, WALL_CHECK_MS)
  await node.clock.advance(WALL_CHECK_MS - 1)
  t.is(node.requests, 2)
})

test('a first start waits with the reason, backs off, and resumes when a manager is back', async (t) => {
  const node = new Node()
  node.manager = 'down'
  const credential = await node.open(t)
  const reasons: string[] = []
  const usable = credential.untilUsable((reason) => reasons.push(reason), timeoutSignal())
  await node.clock.advance(600_000)
  t.deepEqual(reasons, ['waiting for its SPIFFE identity: no manager is reachable'])
  t.true(node.requests > 10 && node.requests < 50, `${node.requests} requests`)
  node.manager = 'up'
  credential.retrySoon()
  await node.clock.advance(1_000)
  await usable
  t.true(credential.isValid)
})

test('a lone node starts tasks with its stored certificate and bundle, even after it expires', async (t) => {
  const node = new Node()
  node.replica = { bundle: bundleOf(NEW, OLD), index: 10 }
  await (await node.issued(t)).close()
  node.manager = 'down'
  node.replica = { bundle: bundleOf(OLD), index: 5 }
  const credential = await node.open(t)
  await credential.untilUsable(t.fail, timeoutSignal())
  t.true(credential.isValid)
  t.is(credential.svid?.bundle.roots.length, 2, 'a replica that has fallen back is ignored')

  await node.clock.advance(2 * HOUR_MS + 1_000)
  t.false(credential.isValid)
  await Promise.all([credential.untilUsable(t.fail, timeoutSignal()), node.clock.advance(0)])
  node.manager = 'up'
  await Promise.all([credential.untilUsable(t.fail, timeoutSignal()), node.clock.advance(0)])
  t.true(credential.isValid, 'a task gets a new certificate if a manager is reachable')
})

test('a manager whose clock is behind does not replace a valid certificate', async (t) => {
  const node = new Node()
  await (await node.issued(t)).close()
  const { stored } = node
  for (const managerTime of [
    { lagMs: HOUR_MS, isExpiryGuessed: true },
    { lagMs: 3 * HOUR_MS, isExpiryGuessed: false },
  ]) {
    node.managerTime = managerTime
    const credential = await node.issued(t)
    t.is(credential.svid, stored)
    t.regex(credential.problem ?? '', /cannot be renewed: the managers' clocks are behind/)
    await credential.close()
  }
  node.stored = undefined
  t.regex((await node.issued(t)).problem ?? '', /has expired: check the clocks/)
})

test('a malformed root is reported until it is replaced', async (t) => {
  const node = new Node()
  const credential = await node.issued(t)
  node.replica = { bundle: { ...bundleOf(OLD), roots: [Uint8Array.of(1)] }, index: 11 }
  await node.change(credential, WALL_CHECK_MS)
  t.is(credential.defect, 'is no longer trusted')
  node.replica = { bundle: bundleOf(OLD), index: 12 }
  credential.refresh()
  t.true(credential.isValid)
})

test('a full disk does not hold a certificate back, and it is stored later', async (t) => {
  const node = new Node()
  node.isDiskFull = true
  const credential = await node.issued(t)
  t.true(credential.isValid)
  node.isDiskFull = false
  await node.clock.advance(60_000)
  t.is(node.stored, credential.svid)
  t.is(node.requests, 1)
})

socketTest(
  'open streams deliver a dropped root immediately, and then the new certificate',
  async (t) => {
    const node = new Node()
    const { credential, connect } = await node.serve(t)
    const client = connect()
    const svids = client.watchSvid()
    const [roots, keys] = [client.call('FetchX509Bundles'), client.call('FetchJWTBundles')]
    const [before] = await Promise.all([next(svids), next(roots), next(keys)])

    node.manager = 'down'
    node.signer = NEW
    node.replica = { bundle: bundleOf(NEW), index: 11 }
    credential.refresh()
    t.is((await next(svids)).tls.cert, before.tls.cert)
    t.is(credential.defect, 'is no longer trusted')
    const trustDomainId = 'spiffe://example.org'
    t.deepEqual(messages.decode('X509Bundles', await next(roots)), {
      bundles: [{ trustDomainId, content: Buffer.from(NEW.root.certificate) }],
    })
    t.deepEqual(messages.decode('JwtBundles', await next(keys)), {
      bundles: [{ trustDomainId, content: Buffer.from(bundleOf(NEW).jwks) }],
    })
    await node.change(credential)
    t.deepEqual(node.stored?.bundle, bundleOf(NEW))

    node.manager = 'up'
    await node.change(credential, 1_000)
    t.regex((await next(svids)).certificate.issuer, /root new/)
  },
)

socketTest('bad requests get the status codes of the specification', async (t) => {
  const client = (await new Node().serve(t)).connect()
  const empty = frameMessage(new Uint8Array())
  const cases = [
    [3, /header/, () => first(client.call('FetchX509SVID', empty, { 'workload.spiffe.io': [] }))],
    [3, /header/, () => first(client.call('FetchX509SVID', empty, { 'workload.spiffe.io': 'no' }))],
    [12, /no such method/, () => first(client.call('FetchWITSVID'))],
    [12, /compression/, () => first(client.call('FetchX509SVID', Buffer.of(1, 0, 0, 0, 0)))],
    [3, /incomplete/, () => first(client.call('FetchX509SVID', Buffer.of(0, 255, 0, 0, 0)))],
    [3, /malformed/, () => first(client.call('FetchJWTSVID', frameMessage(Buffer.of(10, 9))))],
    [8, /larger than/, () => client.fetchToken(['a'.repeat(10 * grpc.REQUEST_BYTES_MAX)])],
    [3, /"audience" is empty/, () => client.fetchToken([])],
    [7, /only identity/, () => client.fetchToken(['db'], 'spiffe://example.org/shop/db')],
    [3, /"svid" is empty/, () => client.validate('', 'db')],
    [3, /"audience" is empty/, () => client.validate('token', '')],
    [3, /token is invalid/, () => client.validate('token', 'db')],
  ] as const
  for (const [code, message, call] of cases) await t.throwsAsync(call, { code, message })
  const head = client.open('FetchX509SVID', { ':method': 'HEAD' })
  await once(head.resume(), 'close')
  t.is((await client.fetchSvid()).spiffeId, ID)
})

socketTest('tokens need a manager and are rate-limited, but validation is local', async (t) => {
  const node = new Node()
  const client = (await node.serve(t)).connect()
  const token = await client.fetchToken(['db'], ID)
  node.manager = 'silent'
  const timedOut = t.throwsAsync(client.fetchToken(['db']), { code: 14 })
  await until(() => node.requests === 3)
  await node.clock.advance(TOKEN_TIMEOUT_MS)
  await timedOut
  node.manager = 'down'
  for (let i = 0; i < TOKEN_RATE.burst; i += 1) {
    await t.throwsAsync(client.fetchToken(['db']), { code: 14, message: /no manager/ })
  }
  await t.throwsAsync(client.fetchToken(['db']), { code: 8 })
  t.is(await client.validate(token, 'db'), ID)
})

test('a token is refused for another audience, signer or domain, and by a wrong clock', async (t) => {
  const wallMs = Date.UTC(2026, 0, 1)
  const sign = ({ keys } = OLD, spiffeId = ID) =>
    keys.signToken({ spiffeId, expiresMs: wallMs + 300_000 }, ['db'])
  const valid = { token: await sign(), audience: 'db', wallMs }
  t.is((await validateToken(bundleOf(OLD), valid)).sub, ID)
  const unsigned = Buffer.from('{"alg":"none"}').toString('base64url')
  for (const [change, message] of [
    [{ audience: 'web' }, /"aud"/],
    [{ token: await sign(NEW) }, /no applicable key/],
    [{ token: `${unsigned}.${at(valid.token.split('.'), 1)}.` }, /"alg"/],
    [{ token: await sign(OLD, 'spiffe://example.org.net/api') }, /trust domain/],
    [{ wallMs: wallMs + HOUR_MS }, /"exp"/],
    [{ wallMs: 0 }, /check this node's clock/],
  ] as const) {
    await t.throwsAsync(validateToken(bundleOf(OLD), { ...valid, ...change }), { message })
  }
})

socketTest('connections, open calls and the time for a request are limited', async (t) => {
  const node = new Node()
  const { socket, connect } = await node.serve(t)
  const clients = Array.from({ length: grpc.CONNECTIONS_MAX }, connect)
  const streams = Array.from({ length: grpc.CALLS_MAX }, (_, i) =>
    at(clients, i % clients.length).watchSvid(),
  )
  await Promise.all(streams.map((stream) => next(stream)))
  t.deepEqual(await createConnection(socket).toArray(), [])
  const client = at(clients, 0)
  await t.throwsAsync(client.fetchSvid(), { code: 8, message: /open calls/ })

  await Promise.all(streams.map((stream) => stream.return(undefined)))
  await until(() => client.fetchSvid().then(Boolean, () => false))
  const timers = node.clock.pending
  const response = once(client.open('FetchX509SVID'), 'response')
  await until(() => node.clock.pending > timers)
  await node.clock.advance(grpc.REQUEST_TIMEOUT_MS)
  t.like(await response, [{ 'grpc-status': '4' }])
})

socketTest('a task that sends too much is slowed down on all its connections', async (t) => {
  const node = new Node()
  const { connect } = await node.serve(t)
  const [greedy, other] = [connect(), connect()]
  await other.fetchSvid()
  const burstBytes = (BYTES_PER_SECOND * BURST_MS) / 1_000
  let isAnswered = false
  const timers = node.clock.pending
  const upload = greedy.open('FetchX509SVID').on('error', () => {})
  upload.resume().write(Buffer.concat([frameMessage(new Uint8Array()), Buffer.alloc(burstBytes)]))
  await once(upload, 'response')
  await until(() => node.clock.pending > timers)
  const answer = other.fetchSvid().finally(() => (isAnswered = true))
  await until(() => node.clock.pending > timers + 1)
  t.false(isAnswered)
  await node.clock.advance(BURST_MS)
  t.is((await answer).spiffeId, ID)
})

socketTest('a client that does not read is sent only the latest update afterwards', async (t) => {
  const node = new Node()
  const { credential, connect } = await node.serve(t)
  const client = connect()
  await promisify(client.session.settings.bind(client.session))({ initialWindowSize: 0 })
  const stream = client.open('FetchJWTBundles').end(frameMessage(new Uint8Array()))
  await once(stream, 'response')
  for (let index = 11; index <= 30; index += 1) {
    node.replica = { bundle: { ...bundleOf(OLD), jwks: `version ${index}` }, index }
    credential.refresh()
    await node.clock.advance(0)
  }
  client.session.settings({ initialWindowSize: 65_535 })
  let received = ''
  stream.on('data', (chunk: Buffer) => (received += chunk.toString('latin1')))
  await until(() => received.includes('version 30'))
  t.deepEqual(received.match(/version \d+/g), ['version 30'])
})

socketTest('a link in place of the socket is replaced and not followed', async (t) => {
  const { root, socket, listen, connect } = await new Node().serve(t)
  const target = join(root, 'private')
  fs.writeFileSync(target, 'text', { mode: 0o600 })
  fs.rmSync(socket)
  fs.symlinkSync(target, socket)
  await listen()
  t.is(fs.statSync(target).mode & 0o777, 0o600)
  t.is(fs.lstatSync(socket).mode & 0o777, 0o666)
  t.is((await connect().fetchSvid()).spiffeId, ID)
})
