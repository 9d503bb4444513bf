/** Tests the issuer, its client and the rotation on a real store, with a manual clock. */
import { X509Certificate, generateKeyPairSync } from 'node:crypto'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { createLocalJWKSet, jwtVerify, type JSONWebKeySet } from 'jose'
import { defined } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { until } from '../../../base/testing/until.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { PeerState } from '../../../mesh/interfaces.ts'
import { identityPath } from '../../../store/specs/spiffe-id.ts'
import { readAuthority, retireRoots } from '../../../store/spiffe-authority.ts'
import { Store } from '../../../store/store.ts'
import type { Urgency } from '../../../store/tables/identity-authority.ts'
import { CONTENT } from '../../../store/tables/secrets.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import {
  serviceDraft,
  serviceSpec,
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  taskDraft,
  taskSpec,
  writeTo,
} from '../../../store/testing/fixtures.ts'
import type { Action, Draft } from '../../../store/transactions/transaction.ts'
import { isIssuedBy, readTrustBundle } from '../trust-bundle.ts'
import { AuthorityClient } from './authority-client.ts'
import { CATCH_UP_MS, Issuer, REQUEST_LIMIT } from './issuer.ts'
import { isUpToDate } from './rotation-progress.ts'
import { URGENT_WAIT_MS } from './rotation.ts'
import { SigningTime } from './signing-time.ts'
import {
  JWT_METHOD,
  PROGRESS_METHOD,
  X509_METHOD,
  type X509Request,
  CLOCK_METHOD,
} from '../methods.ts'
import { TOKEN_LIFETIME_MS } from './root-keys.ts'
import { rotationLoop } from '../feature.ts'
import { FakeLeadership, testLoops } from '../../../store/testing/loops.ts'
import { memoryMeshes } from '../../../mesh/testing/memory-meshes.ts'
import { unchecked } from '../../../base/testing/mesh-methods.ts'
import { Loopback } from '../../../mesh/loopback.ts'
import type { LoopHandle } from '../../../store/loops/loop.ts'

const DAY_MS = 86_400_000
const WEB_ID = 'spiffe://cluster.skein/shop/web'
const FAILED = { state: 'failed', timestamp: FIXTURE_TIME, message: '' } as const

function newPublicKey(namedCurve = 'P-256'): Uint8Array {
  return generateKeyPairSync('ec', { namedCurve }).publicKey.export({ type: 'spki', format: 'der' })
}

const publicKey = newPublicKey()

function linkedPeer(nodeId: string, reachable = true): PeerState {
  return { nodeId, reachable, sinceMs: 0, link: 'up' }
}

/** Stores private keys in clear text. The cluster test covers their encryption. */
function withoutSealing(action: Action): Action {
  if (action.type !== 'create' && action.type !== 'update') return action
  if (action.table !== 'identityAuthority') return action
  const roots = action.object.roots.map(({ [CONTENT]: content, ...root }) => {
    return { ...root, keyId: 'key', box: content ?? root.box }
  })
  return { ...action, object: { ...action.object, roots } }
}

/** A manager `m`, and a worker `w` that runs the task `web`. */
class TwoNodes {
  readonly store = new Store()
  readonly clock = new ManualClock()
  readonly raft = new FakeLeadership()
  readonly loops = testLoops(this, 'm')
  readonly meshOf = memoryMeshes((id) => id === 'm')
  readonly issuer = new Issuer({
    store: this.store,
    clock: this.clock,
    sealedSpecs: { decryptSecret: (root) => ({ ...root, [CONTENT]: root.box }) },
    mesh: { ...this.meshOf('m'), peers: () => [] },
  })
  /** The certificates that the worker uses. */
  certificates: readonly Uint8Array[] = []
  isWorkerOnline = true
  rotation: LoopHandle | undefined
  /** The next proposals fail with these errors. */
  readonly failures: Error[] = []

  constructor() {
    const manager = nodeDraft('m', { spec: { Role: 'manager', Availability: 'active' } })
    this.write({
      type: 'create',
      table: 'cluster',
      object: clusterDraft(),
    })
    this.write({ type: 'create', table: 'nodes', object: manager })
    this.write({ type: 'create', table: 'nodes', object: nodeDraft('w') })
    this.addTask('web')
    this.meshOf('w').handle(PROGRESS_METHOD, ({ version }) => {
      if (!this.isWorkerOnline) throw new SwarmError('UNAVAILABLE', 'no link')
      return isUpToDate(this.store, version, this.certificates)
    })
  }

  write(...actions: readonly Action[]): void {
    writeTo(this.store, ...actions.map(withoutSealing))
  }

  addTask(id: string, fields: Partial<Draft<Task>> = {}): void {
    const spec = taskSpec({ RunOptions: { identity: '/shop/web' } })
    const object = taskDraft(id, { nodeId: 'w', spec, ...fields })
    this.write({ type: 'create', table: 'tasks', object })
  }

  startRotation(): void {
    const { store, clock } = this
    const TaskTemplate = taskSpec({ RunOptions: { identity: '/shop/web' } })
    const object = serviceDraft('web', { ...serviceSpec('web'), TaskTemplate })
    this.write({ type: 'create', table: 'services', object })
    const propose = (actions: readonly Action[]) => {
      const failure = this.failures.shift()
      if (failure !== undefined) return Promise.reject(failure)
      this.write(...actions)
      return Promise.resolve({ index: store.index })
    }
    this.rotation = this.loops.add(
      rotationLoop({
        nodeId: 'm',
        store,
        clock,
        random: systemRandom,
        log: silentLogger,
        proposer: { propose },
        keys: { grantDataKey: () => [] },
        mesh: { peer: (id) => linkedPeer(id, this.isWorkerOnline) },
        request: this.meshOf('m').request,
      }),
    )
  }

  async electLeader(): Promise<void> {
    this.raft.become('leader')
    await this.clock.advance(0)
    await this.rotation?.settled()
  }

  async renew(): Promise<Uint8Array> {
    const { certificate } = await this.issuer.x509({ taskId: 'web', publicKey }, 'w')
    this.certificates = [certificate]
    return certificate
  }

  isTrusted(certificate: Uint8Array): boolean {
    return defined(readTrustBundle(this.store), 'bundle').roots.some((root) =>
      isIssuedBy(certificate, root),
    )
  }

  get signerId(): string | undefined {
    return readAuthority(this.store)?.signerId
  }

  /** Starts a rotation, and waits until its new roots have been generated. */
  async retire(urgency: Urgency, areKeysExposed = false): Promise<void> {
    this.write(...retireRoots(this.store, { urgency, areKeysExposed }))
    await this.untilRootsExist()
  }

  async untilRootsExist(): Promise<void> {
    await until(
      () => readAuthority(this.store)?.roots.filter((root) => !root.retiring).length === 2,
    )
    await this.clock.advance(0)
  }
}

async function setUp(t: ExecutionContext): Promise<TwoNodes> {
  const swarm = new TwoNodes()
  t.teardown(() => swarm.loops[Symbol.asyncDispose]())
  swarm.startRotation()
  await swarm.untilRootsExist()
  return swarm
}

test('services map to distinct paths, or to none', (t) => {
  const cases = [
    ['web', undefined, '/web'],
    ['web', '', '/web'],
    ['shop_web', undefined, '/shop_web'],
    ['shop_web', 'shop', '/shop/web'],
    ['a_b_c', 'a', '/a/b_c'],
    ['a_b_c', 'a_b', '/a_b/c'],
    ['Shop_Web', 'Shop', '/Shop/Web'],
    ['web', 'shop', undefined],
    ['shop_web', 'Shop', undefined],
    ['shop_', 'shop', undefined],
    ['shop_..', 'shop', undefined],
    ['shop/web', undefined, undefined],
    ['wéb', undefined, undefined],
  ] as const
  for (const [Name, stack, path] of cases) {
    const Labels = stack === undefined ? {} : { 'com.docker.stack.namespace': stack }
    t.is(identityPath({ Name, Labels }), path, `${Name} in ${stack}`)
  }
})

test('a certificate has one SPIFFE ID, is valid from 1970, and its root never expires', async (t) => {
  const swarm = await setUp(t)
  const leaf = new X509Certificate(await swarm.renew())
  const root = new X509Certificate(defined(readTrustBundle(swarm.store)?.roots.at(-1), 'root'))
  t.true(leaf.checkIssued(root) && leaf.verify(root.publicKey))
  t.deepEqual([leaf.subjectAltName, leaf.ca], [`URI:${WEB_ID}`, false])
  t.deepEqual([root.subjectAltName, root.ca], ['URI:spiffe://cluster.skein', true])
  t.deepEqual(leaf.publicKey.export({ type: 'spki', format: 'der' }), publicKey)
  t.deepEqual([leaf.validFromDate.getTime(), root.validFromDate.getTime()], [0, 0])
  t.is(leaf.validToDate.getTime(), swarm.clock.wallMs() + 90 * DAY_MS)
  t.is(root.validToDate.getUTCFullYear(), 9999)
  t.is(swarm.clock.pending, 0)
})

test('a token verifies against the bundle for its audience, and expires', async (t) => {
  const { issuer, store, clock } = await setUp(t)
  const { token } = await issuer.jwt({ taskId: 'web', audience: ['db'] }, 'w')
  const { keys } = JSON.parse(defined(readTrustBundle(store), 'bundle').jwks) as JSONWebKeySet
  // jose knows only the uses `sig` and `enc`.
  const keySet = createLocalJWKSet({ keys: keys.map((key) => ({ ...key, use: 'sig' })) })
  const verify = (audience: string, atMs: number) =>
    jwtVerify(token, keySet, { audience, currentDate: new Date(atMs) })
  t.is((await verify('db', 0)).payload.sub, WEB_ID)
  await t.throwsAsync(verify('other', 0), { code: 'ERR_JWT_CLAIM_VALIDATION_FAILED' })
  await t.throwsAsync(verify('db', clock.wallMs() + TOKEN_LIFETIME_MS), { code: 'ERR_JWT_EXPIRED' })
})

test('a node gets identities only for its own live tasks that have the label', async (t) => {
  const swarm = await setUp(t)
  const { issuer, clock } = swarm
  swarm.addTask('plain', { spec: taskSpec() })
  swarm.addTask('ended', { serviceId: 'other', status: FAILED })
  swarm.addTask('orphan', { nodeId: 'removed' })
  const cases = [
    ['web', 'm', /not assigned to node m/],
    ['orphan', 'removed', /not assigned/],
    ['unknown', 'w', /not assigned/],
    ['plain', 'w', /skein\.identity=on/],
    ['ended', 'w', /has ended/],
  ] as const
  const refusals = cases.flatMap(([taskId, from, message]) =>
    [issuer.x509({ taskId, publicKey }, from), issuer.jwt({ taskId, audience: ['db'] }, from)].map(
      (request) => t.throwsAsync(request, { code: 'PERMISSION_DENIED', message }),
    ),
  )
  await clock.advance(CATCH_UP_MS)
  await Promise.all(refusals)

  const early = issuer.x509({ taskId: 'job', publicKey }, 'w')
  swarm.addTask('job', { desiredState: 'complete' })
  t.is((await early).spiffeId, WEB_ID)
})

test('a request that names an ended task is granted while its node runs a successor', async (t) => {
  const swarm = await setUp(t)
  const serviceId = 'restarted'
  const request = { taskId: 'first', publicKey, audience: ['db'] }
  const renamed = taskSpec({ RunOptions: { identity: '/shop/renamed' } })
  swarm.addTask('first', { serviceId, status: FAILED })
  swarm.addTask('failed', { serviceId, status: FAILED })
  swarm.addTask('moved', { serviceId, nodeId: 'm' })
  swarm.addTask('stopping', { serviceId, desiredState: 'shutdown' })
  swarm.addTask('renamed', { serviceId, spec: renamed })
  const rejection = { code: 'PERMISSION_DENIED', message: /task first .* has ended/ }
  await t.throwsAsync(swarm.issuer.x509(request, 'w'), rejection)
  await t.throwsAsync(swarm.issuer.jwt(request, 'w'), rejection)

  swarm.addTask('successor', { serviceId })
  t.is((await swarm.issuer.x509(request, 'w')).spiffeId, WEB_ID)
  t.is((await swarm.issuer.jwt(request, 'w')).spiffeId, WEB_ID)
})

test('a stopping task is refused a certificate, and gets tokens only briefly', async (t) => {
  const swarm = await setUp(t)
  swarm.addTask('old', { desiredState: 'shutdown' })
  const request = { taskId: 'old', publicKey, audience: ['db'] }
  await t.throwsAsync(swarm.issuer.x509(request, 'w'), { code: 'PERMISSION_DENIED' })
  t.is((await swarm.issuer.jwt(request, 'w')).spiffeId, WEB_ID)
  await swarm.clock.advance(61_000)
  await t.throwsAsync(swarm.issuer.jwt(request, 'w'), { code: 'PERMISSION_DENIED' })
})

test('malformed requests are refused, and each node has its own rate limit', async (t) => {
  const { issuer, clock, meshOf } = await setUp(t)
  const manager = new Loopback(meshOf('m'), 'm')
  manager.handle(X509_METHOD, (body, from) => issuer.x509(body, from))
  manager.handle(JWT_METHOD, (body, from) => issuer.jwt(body, from))
  const [x509, jwt] = [unchecked(X509_METHOD.name), unchecked(JWT_METHOD.name)]
  const invalid = { code: 'INVALID_ARGUMENT' }
  for (const key of [undefined, 'text', new Uint8Array(91), newPublicKey('P-384')]) {
    await t.throwsAsync(meshOf('w').request('m', x509, { taskId: 'web', publicKey: key }), invalid)
  }
  for (const audience of [undefined, [], [''], ['x'.repeat(1_025)], Array(17).fill('db')]) {
    await t.throwsAsync(meshOf('w').request('m', jwt, { taskId: 'web', audience }), invalid)
  }
  const request = { taskId: 'web', audience: ['db'] }
  await Promise.all(Array.from({ length: REQUEST_LIMIT.burst }, () => issuer.jwt(request, 'w')))
  await t.throwsAsync(issuer.jwt(request, 'w'), { code: 'RESOURCE_EXHAUSTED' })
  await t.throwsAsync(manager.request('m', jwt, 0), invalid)
  await t.throwsAsync(manager.request('m', jwt, request), { code: 'PERMISSION_DENIED' })
  await t.notThrowsAsync(issuer.x509({ taskId: 'web', publicKey }, 'w'))
  await clock.advance(1_000)
  await t.notThrowsAsync(issuer.jwt(request, 'w'))
})

test('a node skips a manager that has missed a rotation, and rejects unknown roots', async (t) => {
  const [current, stale] = [await setUp(t), await setUp(t)]
  await current.retire('planned')
  const other = nodeDraft('a', { spec: { Role: 'manager', Availability: 'active' } })
  current.write({ type: 'create', table: 'nodes', object: other })
  const clientOf = (
    ask: (manager: string, body: X509Request) => ReturnType<Issuer['x509']>,
  ): AuthorityClient => {
    const { store, clock, meshOf } = current
    for (const id of ['a', 'm']) meshOf(id).handle(X509_METHOD, (body) => ask(id, body))
    const { request } = new Loopback(meshOf('w'), 'w')
    return new AuthorityClient({ store, clock, mesh: { peer: linkedPeer }, request }, 'w')
  }
  const asked: string[] = []
  const answer = clientOf((manager, body) => {
    asked.push(manager)
    return (manager === 'a' ? stale : current).issuer.x509(body, 'w')
  }).x509({ taskId: 'web', publicKey })
  await stale.clock.advance(CATCH_UP_MS)
  t.true(current.isTrusted((await answer).certificate))
  t.deepEqual(asked, ['a', 'm'])

  const misled = clientOf((_manager, body) => stale.issuer.x509({ ...body, version: 0 }, 'w'))
  await t.throwsAsync(misled.x509({ taskId: 'web', publicKey }), { message: /not in this node's/ })
})

test("expiry dates follow the majority of the managers' clocks that have been set", async (t) => {
  const now = Date.UTC(2030, 0, 1)
  const [behind, ahead] = [now - 200 * DAY_MS, Date.UTC(2099, 0, 1)]
  const swarm = new TwoNodes()
  const { store } = swarm
  for (const id of ['0', '1', '2', '3']) {
    const object = nodeDraft(id, { spec: { Role: 'manager', Availability: 'active' } })
    swarm.write({ type: 'create', table: 'nodes', object })
  }
  const cases: readonly (readonly [own: number, others: readonly unknown[], expected: number])[] = [
    [now, [], now],
    [0, [now], now],
    [0, [0, 0, now], now],
    [behind, [now], now],
    [Date.UTC(2026, 5, 1), [now, now], now],
    [ahead, [now], now],
    [now, [ahead], now],
    [now, [now, ahead, 'text', Infinity], now],
    [0, [0], Date.parse(FIXTURE_TIME)],
  ]
  for (const [own, others, expected] of cases) {
    const clock = Object.assign(new ManualClock(), { wallMs: () => own })
    for (const [position, time] of others.entries()) {
      swarm.meshOf(String(position)).handle(unchecked(CLOCK_METHOD.name), () => time)
    }
    const mesh = {
      peers: () => others.map((_time, position) => linkedPeer(String(position))),
      ...swarm.meshOf('m'),
    }
    const { nowMs } = await new SigningTime({ store, mesh, clock }).now()
    t.is(nowMs, expected, JSON.stringify([own, others]))
  }
})

test('a worker cannot move expiry dates with its clock or with the time of a report', async (t) => {
  const [now, ahead] = [Date.UTC(2030, 0, 1), Date.UTC(2030, 6, 1)]
  const { store, meshOf } = new TwoNodes()
  const meta = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '2099-01-01T00:00:00Z' }
  const list = store.list.bind(store)
  Object.assign(store, {
    list: (table: 'nodes') => list(table).map((row) => (row.id === 'w' ? { ...row, meta } : row)),
  })
  meshOf('w').handle(CLOCK_METHOD, () => ahead)
  const mesh = { ...meshOf('m'), peers: () => [linkedPeer('w')] }
  const timeAt = (own: number) => {
    const clock = Object.assign(new ManualClock(), { wallMs: () => own })
    return new SigningTime({ store, mesh, clock }).now()
  }
  t.deepEqual(await timeAt(now), { nowMs: now, isGuess: false })
  t.deepEqual(await timeAt(0), { nowMs: Date.parse(FIXTURE_TIME), isGuess: true })
})

test('a planned rotation waits for offline nodes, renewals and tokens, under any leader', async (t) => {
  const swarm = await setUp(t)
  const { clock, signerId } = swarm
  const oldCertificate = await swarm.renew()
  const oldBundle = defined(readTrustBundle(swarm.store), 'bundle')
  swarm.isWorkerOnline = false
  await swarm.retire('planned')
  await clock.advance(2 * TOKEN_LIFETIME_MS)
  t.is(swarm.signerId, signerId)

  swarm.isWorkerOnline = true
  await swarm.electLeader()
  await clock.advance(2 * TOKEN_LIFETIME_MS)
  t.not(swarm.signerId, signerId)
  t.true(swarm.isTrusted(oldCertificate), 'the worker has not renewed yet')

  await swarm.electLeader()
  const newCertificate = await swarm.renew()
  t.true(oldBundle.roots.some((root) => isIssuedBy(newCertificate, root)))
  await clock.advance(TOKEN_LIFETIME_MS - 1_000)
  t.true(swarm.isTrusted(oldCertificate), 'old tokens may still be valid')
  await clock.advance(60_000)
  t.deepEqual([swarm.isTrusted(oldCertificate), swarm.isTrusted(newCertificate)], [false, true])
  t.is(clock.pending, 0)
})

test('an urgent rotation waits briefly for a slow node, and not for an offline one', async (t) => {
  const swarm = await setUp(t)
  const first = await swarm.renew()
  await swarm.retire('urgent')
  await swarm.clock.advance(URGENT_WAIT_MS - 1_000)
  t.true(swarm.isTrusted(first))
  await swarm.electLeader()
  await swarm.clock.advance(URGENT_WAIT_MS + 1_000)
  t.false(swarm.isTrusted(first))

  await swarm.renew()
  const exposed = defined(readAuthority(swarm.store), 'authority').roots.map(({ id }) => id)
  swarm.isWorkerOnline = false
  await swarm.retire('urgent', true)
  const { roots } = defined(readAuthority(swarm.store), 'authority')
  t.deepEqual(
    roots.map(({ id }) => exposed.includes(id)),
    [false, false],
  )
})

test('a rotation waits for the barrier of a new leader, and retries after an unexpected error', async (t) => {
  const swarm = await setUp(t)
  const barrier = Promise.withResolvers<void>()
  swarm.raft.barrier = () => barrier.promise
  swarm.raft.become('leader')
  swarm.failures.push(new TypeError('unexpected'))
  swarm.write(...retireRoots(swarm.store, { urgency: 'planned', areKeysExposed: false }))
  await swarm.rotation?.settled()
  t.is(swarm.failures.length, 1, 'nothing has been proposed')

  barrier.resolve()
  await until(() => swarm.failures.length === 0)
  await swarm.clock.advance(1_000)
  await t.notThrowsAsync(swarm.untilRootsExist())
})
