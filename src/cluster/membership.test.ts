/* Tests for the membership file and directory, the advertised address, and authorisation. */
import { mkdir, mkdtemp, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { Interfaces } from '../host/host-addresses.ts'
import { isWildcard, parseHostPort } from '../mesh/addresses.ts'
import { Store } from '../store/store.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  taskDraft,
  writeTo,
} from '../store/testing/fixtures.ts'
import type { Action } from '../store/transactions/transaction.ts'
import {
  currentAdvertised,
  chooseAdvertised,
  nodeAddresses,
  publishedAddresses,
  inferAddressOrigin,
} from './discovery/advertise.ts'
import { authorize } from './roles/authorization.ts'
import { KnownAddresses } from './discovery/known-addresses.ts'
import { LatestTask } from '../base/latest-task.ts'
import { addressesIn, applyOptions } from './join/start.ts'
import { systemRandom } from '../base/random.ts'
import { LATEST_FORMAT } from '../store/format.ts'
import { REPORTED_VOLUMES_MAX, truncateReportText } from '../store/report-limits.ts'
import { firstVersion, newBranch } from '../store/specs/volume-version.ts'
import { storedVolumeId } from '../store/tables/volumes.ts'
import { readMembership, writeMembership, type MembershipRecord } from './membership-file.ts'
import { clearFailedAttempt, removeSwarmDirectory } from './swarm-directory.ts'

async function temporarySwarmPath(teardown: (clean: () => Promise<void>) => void): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'skein-membership-'))
  teardown(() => rm(path, { recursive: true, force: true }))
  return join(path, 'swarm')
}

const RECORD: MembershipRecord = {
  version: 1,
  nodeId: 'a',
  clusterId: 'c',
  listenAddress: '0.0.0.0:2377',
  advertiseAddress: '[fd00::1]:2377',
  rootPublicKey: 'AAEC',
  members: [{ nodeId: 'b', peerId: 'p', addresses: ['/ip4/127.0.0.1/tcp/2377'] }],
}

test('a membership record round-trips, and its file is private', async (t) => {
  const path = await temporarySwarmPath(t.teardown)
  t.is(await readMembership(path), undefined)
  await writeMembership(path, { ...RECORD, members: [] })
  const full = {
    ...RECORD,
    awaitsAddress: true,
    advertiseInterface: 'eth0',
    daemonOptions: { listenAddress: '0.0.0.0:2377', advertiseAddress: '' },
    knownAddresses: { b: ['/dns/b.example/tcp/2377'] },
  }
  await writeMembership(path, full)
  t.deepEqual(await readMembership(path), full)
  await writeMembership(path, RECORD)
  t.deepEqual(await readMembership(path), RECORD)
  t.deepEqual(await readdir(path), ['.membership.json.spare', 'membership.json'])
  t.is((await stat(join(path, 'membership.json'))).mode & 0o777, 0o600)
  t.is((await stat(path)).mode & 0o777, 0o700)
})

test('any damage to the membership file is reported as corruption', async (t) => {
  const path = await temporarySwarmPath(t.teardown)
  await mkdir(path)
  const valid = JSON.stringify(RECORD)
  const damaged = [
    '',
    valid.slice(0, -9),
    'null',
    '7',
    JSON.stringify({ ...RECORD, version: 'new' }),
    JSON.stringify({ ...RECORD, listenAddress: undefined }),
    JSON.stringify({ ...RECORD, rootPublicKey: '' }),
    JSON.stringify({ ...RECORD, members: undefined }),
    JSON.stringify({ ...RECORD, members: [{ nodeId: 'b' }] }),
    JSON.stringify({ ...RECORD, members: [{ nodeId: 'b', peerId: 'p', addresses: [1] }] }),
    JSON.stringify({ ...RECORD, knownAddresses: { b: 'there' } }),
    JSON.stringify({ ...RECORD, daemonOptions: {} }),
  ]
  for (const text of damaged) {
    await writeFile(join(path, 'membership.json'), text)
    await t.throwsAsync(readMembership(path), { code: 'STORAGE_CORRUPT' }, text)
  }
})

test('the error for a membership file from a newer release names that release', async (t) => {
  const path = await temporarySwarmPath(t.teardown)
  await mkdir(path)
  const record = { ...RECORD, version: LATEST_FORMAT + 1, release: '7.8.9', unheardOf: true }
  await writeFile(join(path, 'membership.json'), JSON.stringify(record))
  const message = 'membership file requires Skein 7.8.9 or later'
  await t.throwsAsync(readMembership(path), { code: 'NEWER_FORMAT', message })
})

test('cleaning up a failed init or join keeps the node key unless there is a Raft log', async (t) => {
  const path = await temporarySwarmPath(t.teardown)
  await clearFailedAttempt(path)
  await writeMembership(path, RECORD)
  await writeFile(join(path, 'node.key'), 'key')
  await writeFile(join(path, 'data.key'), 'key')
  await clearFailedAttempt(path)
  t.deepEqual(await readdir(path), ['node.key'])
  await mkdir(join(path, 'raft'))
  await clearFailedAttempt(path)
  await t.throwsAsync(readdir(path), { code: 'ENOENT' })
})

test('leaving removes the membership file and the node key', async (t) => {
  const path = await temporarySwarmPath(t.teardown)
  await writeMembership(path, RECORD)
  await writeFile(join(path, 'node.key'), 'key')
  await removeSwarmDirectory(path)
  await t.throwsAsync(stat(path), { code: 'ENOENT' })
  await removeSwarmDirectory(path)
})

const LISTEN = { host: '10.0.0.5', port: 2377 }
const WILDCARD = { host: '0.0.0.0', port: 4000 }

function interfaces(addressesByInterface: Readonly<Record<string, readonly string[]>>): Interfaces {
  const entries = Object.entries(addressesByInterface).map(([name, addresses]) => {
    return [name, addresses.map((address) => ({ address, internal: name === 'lo' }))] as const
  })
  return Object.fromEntries(entries)
}

test('the listen address is advertised unless it is a wildcard', (t) => {
  const oneInterface = interfaces({ lo: ['127.0.0.1', '::1'], eth0: ['fe80::1', '192.168.1.2'] })
  t.deepEqual(chooseAdvertised('', LISTEN, oneInterface), LISTEN)
  t.deepEqual(chooseAdvertised('', WILDCARD, oneInterface), { host: '192.168.1.2', port: 4000 })
  t.deepEqual(chooseAdvertised('', { host: '::', port: 1 }, oneInterface), {
    host: '192.168.1.2',
    port: 1,
  })
  t.true(isWildcard('0.0.0.0') && isWildcard('::') && !isWildcard('10.0.0.1'))
})

test('bridges, container interfaces and link-local addresses are not advertised', (t) => {
  const addressesByInterface = interfaces({
    eth0: ['192.168.1.2'],
    docker0: ['172.17.0.1'],
    'br-1a': ['172.18.0.1'],
    veth9: ['172.19.0.1'],
    sk0: ['10.128.0.1'],
    usb0: ['169.254.3.4'],
  })
  t.is(chooseAdvertised('', WILDCARD, addressesByInterface).host, '192.168.1.2')
  t.is(chooseAdvertised('', WILDCARD, interfaces({ lo: ['127.0.0.1'] })).host, '127.0.0.1')
})

test('a node that started without an address advertises the first one it gets and keeps it', (t) => {
  const loopbackOnly = interfaces({ lo: ['127.0.0.1'] })
  const oneInterface = interfaces({ lo: ['127.0.0.1'], eth0: ['192.168.1.2'] })
  const twoInterfaces = interfaces({ ap0: ['10.0.0.9'], eth0: ['192.168.1.2'] })
  const node = nodeAddresses(WILDCARD, '', loopbackOnly)
  t.deepEqual(currentAdvertised(node, '127.0.0.1', loopbackOnly), { host: '127.0.0.1', port: 4000 })
  t.deepEqual(currentAdvertised(node, '127.0.0.1', oneInterface), {
    host: '192.168.1.2',
    port: 4000,
  })
  t.is(currentAdvertised(node, '192.168.1.2', twoInterfaces).host, '192.168.1.2')
  t.is(
    currentAdvertised(node, '192.168.1.2', loopbackOnly).host,
    '192.168.1.2',
    'the address is kept while the interface is down',
  )
  t.is(currentAdvertised(node, '127.0.0.1', twoInterfaces).host, '10.0.0.9')
  for (const chosen of [
    nodeAddresses(WILDCARD, '127.0.0.1', loopbackOnly),
    nodeAddresses({ host: '127.0.0.1', port: 4000 }, '', loopbackOnly),
  ]) {
    t.is(
      currentAdvertised(chosen, '127.0.0.1', oneInterface).host,
      '127.0.0.1',
      'an explicit address is kept',
    )
  }
})

test('an explicitly chosen address follows its interface', (t) => {
  const twoInterfaces = interfaces({ eth0: ['192.168.1.2'], wlan0: ['192.168.2.2'] })
  const node = nodeAddresses(WILDCARD, 'wlan0', twoInterfaces)
  const now = (
    previous: string,
    addressesByInterface: Readonly<Record<string, readonly string[]>>,
  ): string => currentAdvertised(node, previous, interfaces(addressesByInterface)).host
  t.is(now('192.168.2.2', { eth0: ['192.168.1.2'], wlan0: ['10.0.0.7'] }), '10.0.0.7')
  t.is(now('10.0.0.7', { eth0: ['192.168.1.2'] }), '10.0.0.7', 'other interfaces are ignored')
  t.is(now('10.0.0.7', { wlan0: ['10.0.0.7', '192.168.2.2'] }), '192.168.2.2')
  const behindRouter = nodeAddresses(WILDCARD, '203.0.113.9', twoInterfaces)
  t.is(currentAdvertised(behindRouter, '203.0.113.9', twoInterfaces).host, '203.0.113.9')
})

test('IPv6-only hosts advertise IPv6, and dual-stack hosts report both addresses', (t) => {
  const ipv6Only = interfaces({ eth0: ['fe80::1', 'fd00::2', 'fd00::3'] })
  const node = nodeAddresses(WILDCARD, '', ipv6Only)
  t.is(node.advertised.host, 'fd00::2')
  const dualStack = interfaces({ eth0: ['fd00::2', '192.168.1.2', 'fe80::1'] })
  t.deepEqual(publishedAddresses(node, 'fd00::2', dualStack), {
    advertiseHost: '192.168.1.2',
    addresses: ['/ip4/192.168.1.2/tcp/4000', '/ip6/fd00::2/tcp/4000'],
  })
  t.throws(() => parseHostPort('[fe80::1]:2377'), {
    message: /must specify its interface, as in fe80::1%/,
  })
  t.deepEqual(parseHostPort('[fe80::1%eth0]:1'), { host: 'fe80::1%eth0', port: 1 })
  t.is(parseHostPort('feature:1').host, 'feature')
})

test('changed daemon options update the membership, and unchanged ones do not', (t) => {
  const options = { listenAddress: '0.0.0.0:2377', advertiseAddress: '' }
  const old = applyOptions(RECORD, options)
  t.deepEqual(old, { ...RECORD, daemonOptions: options, hasUnknownOrigin: true })
  t.deepEqual(applyOptions(old, options), old)
  const moved = applyOptions(old, { ...options, advertiseAddress: '203.0.113.9' })
  t.is(moved.advertiseAddress, '203.0.113.9:2377')
  t.deepEqual(applyOptions(moved, moved.daemonOptions ?? options), moved)
  const other = applyOptions(old, { ...options, listenAddress: '0.0.0.0:4000' })
  t.is(other.listenAddress, '0.0.0.0:4000')
  t.is(other.advertiseAddress, '[fd00::1]:4000')
})

test('a member from 0.1.0 follows address changes if it advertised a local address', (t) => {
  const record = applyOptions(RECORD, { listenAddress: '0.0.0.0:2377', advertiseAddress: '' })
  const now = interfaces({ eth0: ['192.168.1.2'], 'br-lan': ['10.9.0.1'] })
  const advertisedAfter = (advertiseHost: string, ...addresses: readonly string[]): string => {
    const previous = { advertiseHost, description: { ...nodeDraft('a').description, addresses } }
    return currentAdvertised(inferAddressOrigin(addressesIn(record), previous), advertiseHost, now)
      .host
  }
  t.is(advertisedAfter('fd00::1', '10.0.0.7', 'fd00::1'), '192.168.1.2')
  t.is(
    advertisedAfter('192.168.1.2', '192.168.1.2'),
    '192.168.1.2',
    'it still does after a restart',
  )
  t.is(advertisedAfter('fd00::1', '10.0.0.7'), 'fd00::1', 'the address of a NAT router is kept')
  t.is(advertisedAfter('10.9.0.1', '10.9.0.1'), '10.9.0.1', 'so is that of a named bridge')
})

test('newly discovered addresses are dialled first, and previously working ones last', (t) => {
  const known = new KnownAddresses({ b: ['kept'] })
  const member = { nodeId: 'b', peerId: 'p', addresses: ['advertised'] }
  for (const address of ['old', '1', '2%eth0', '3']) known.addDiscovered('b', address)
  t.deepEqual(known.withAllAddresses(member).addresses, ['3', '1', '2%eth0', 'advertised', 'kept'])
  known.clearDiscovered('b')
  t.true(known.save('b', 'newer'))
  t.false(known.save('b', 'kept'))
  t.deepEqual(known.withAllAddresses(member).addresses, ['advertised', 'newer', 'kept'])
  t.deepEqual(known.savedFor([member]), { b: ['newer', 'kept'] })
  t.deepEqual(known.savedFor([]), {})
})

test('the user must choose which address to advertise if there are several', (t) => {
  const twoInterfaces = interfaces({ eth0: ['192.168.1.2'], wlan0: ['192.168.2.2'] })
  t.throws(() => chooseAdvertised('', WILDCARD, twoInterfaces), {
    code: 'INVALID_ARGUMENT',
    message: /192\.168\.1\.2 on eth0, 192\.168\.2\.2 on wlan0.*--advertise-addr/,
  })
})

test('an address or an interface is chosen by name, with or without a port', (t) => {
  const addressesByInterface = interfaces({
    eth0: ['fe80::1', 'fd00::2', '192.168.1.2'],
    six: ['fd00::3'],
  })
  const chosen = (advertise: string) => {
    const { host, port } = chooseAdvertised(advertise, WILDCARD, addressesByInterface)
    return `${host} ${port}`
  }
  t.is(chosen('10.1.2.3'), '10.1.2.3 4000')
  t.is(chosen('10.1.2.3:5000'), '10.1.2.3 5000')
  t.is(chosen('[fd00::9]:5000'), 'fd00::9 5000')
  t.is(chosen('eth0'), '192.168.1.2 4000')
  t.is(chosen('eth0:5000'), '192.168.1.2 5000')
  t.is(chosen('six'), 'fd00::3 4000')
  t.is(chosen('goose.example'), 'goose.example 4000')
  for (const invalid of ['0.0.0.0', '[::]:1', 'no good']) {
    t.throws(() => chosen(invalid), { code: 'INVALID_ARGUMENT' }, invalid)
  }
  const linkLocalOnly = interfaces({ tun0: ['fe80::7'] })
  t.throws(() => chooseAdvertised('tun0', WILDCARD, linkLocalOnly), {
    message: /^interface tun0 has no/,
  })
})

function storeWithNodes(): Store {
  const store = new Store()
  const actions: readonly Action[] = [
    {
      type: 'create',
      table: 'nodes',
      object: nodeDraft('boss', { spec: { Role: 'manager', Availability: 'active' } }),
    },
    { type: 'create', table: 'nodes', object: nodeDraft('own') },
    { type: 'create', table: 'tasks', object: taskDraft('mine', { nodeId: 'own' }) },
    { type: 'create', table: 'tasks', object: taskDraft('other', { nodeId: 'boss', slot: 2 }) },
    ...['own', 'boss'].map((nodeId): Action => {
      const object = {
        id: `copy-${nodeId}`,
        nodeId,
        image: 'web:1',
        state: 'wanted',
        message: '',
      } as const
      return { type: 'create', table: 'imageCopies', object }
    }),
  ]
  store.applyTransaction({ requestId: 'r', at: FIXTURE_TIME, actions }, 1)
  return store
}

const STATUS = { state: 'failed', timestamp: FIXTURE_TIME, message: '' } as const

function observeNode(id: string): Action {
  const { description, addresses, advertiseHost } = nodeDraft(id)
  return { type: 'observeNode', id, description, addresses, advertiseHost }
}

function observeCopy(id: string, nodeId: string, message = ''): Action {
  return { type: 'observeCopy', id, nodeId, state: 'full', message }
}

test('a worker may report on itself, its tasks and its image copies', (t) => {
  const store = storeWithNodes()
  const allowed: readonly Action[] = [
    observeNode('own'),
    { type: 'observeTask', id: 'mine', nodeId: 'own', status: STATUS },
    { type: 'observeTask', id: 'gone', nodeId: 'own', status: STATUS },
    observeCopy('copy-own', 'own'),
    observeCopy('copy-gone', 'own'),
    {
      type: 'restartTask',
      predecessor: 'mine',
      nodeId: 'own',
      status: STATUS,
      successorStatus: STATUS,
    },
  ]
  t.notThrows(() => authorize(store, 'own', allowed))
})

test('a worker may not propose anything else, even together with allowed actions', (t) => {
  const store = storeWithNodes()
  const forbidden: readonly Action[] = [
    observeNode('boss'),
    { type: 'observeTask', id: 'other', nodeId: 'own', status: STATUS },
    { type: 'observeTask', id: 'mine', nodeId: 'boss', status: STATUS },
    observeCopy('copy-boss', 'own'),
    observeCopy('copy-own', 'boss'),
    {
      type: 'restartTask',
      predecessor: 'other',
      nodeId: 'own',
      status: STATUS,
      successorStatus: STATUS,
    },
    { type: 'desireTask', id: 'mine', desiredState: 'shutdown' },
    { type: 'create', table: 'nodes', object: nodeDraft('new') },
    { type: 'update', table: 'nodes', object: nodeDraft('own'), version: 1 },
    { type: 'remove', table: 'tasks', id: 'mine' },
    {
      type: 'create',
      table: 'imageCopies',
      object: { id: 'new-copy', nodeId: 'own', image: 'secret:1', state: 'wanted', message: '' },
    },
  ]
  for (const action of forbidden) {
    const actions = [observeNode('own'), action]
    t.throws(() => authorize(store, 'own', actions), { code: 'PERMISSION_DENIED' }, action.type)
    t.notThrows(() => authorize(store, 'boss', actions))
  }
})

test('a worker may write only the records of its own volumes, within limits', (t) => {
  const store = storeWithNodes()
  const write = (nodeId: string, name: string, fields = {}): Action => {
    const report = { version: firstVersion('volume'), state: 'live' } as const
    const object = { id: storedVolumeId(nodeId, name), nodeId, name, ...report, ...fields }
    return { type: 'create', table: 'volumes', object }
  }
  const remove = (nodeId: string): Action => {
    return { type: 'remove', table: 'volumes', id: storedVolumeId(nodeId, 'db') }
  }
  const cluster = clusterDraft()
  writeTo(store, { type: 'create', table: 'cluster', object: cluster })
  writeTo(store, write('own', 'db'), write('boss', 'db'))
  let version = firstVersion('v'.repeat(25))
  for (let count = 0; count < 20; count++)
    version = newBranch({ ...version, generation: 2 ** 40 }, systemRandom)
  const largest = { version, otherNodeId: 'n'.repeat(25), takenMs: 2 ** 42 }
  t.notThrows(() =>
    authorize(store, 'own', [write('own', 'x'.repeat(255), largest), remove('own')]),
  )
  for (const action of [write('boss', 'x'), write('boss', 'x', { nodeId: 'own' }), remove('boss')])
    t.throws(() => authorize(store, 'own', [action]), { code: 'PERMISSION_DENIED' })
  const many = Array.from({ length: REPORTED_VOLUMES_MAX }, (_, index) => write('own', `v${index}`))
  for (const actions of [[write('own', 'x', { padding: 'x'.repeat(2_000) })], many])
    t.throws(() => authorize(store, 'own', actions), { code: 'INVALID_ARGUMENT' })
})

test('worker reports are size-limited once all nodes support the limits', (t) => {
  const store = storeWithNodes()
  const [long, truncated] = ['x'.repeat(100_000), truncateReportText('長'.repeat(100_000))]
  const ports = Array.from({ length: 200 }, (_, index) => ({ targetPort: index, hostPort: 60_000 }))
  const { description, addresses, advertiseHost } = nodeDraft('own')
  const reports = (text: string): readonly Action[] => {
    const status = { ...STATUS, message: text, err: text }
    const executor = { ...description.executor, reason: text }
    const reported = { description: { ...description, executor }, addresses, advertiseHost }
    return [
      { type: 'observeNode', id: 'own', ...reported },
      { type: 'observeTask', id: 'mine', nodeId: 'own', status },
      { type: 'restartTask', predecessor: 'mine', nodeId: 'own', status, successorStatus: STATUS },
      observeCopy('copy-own', 'own', text),
    ]
  }
  t.notThrows(() => authorize(store, 'own', reports(long)))
  writeTo(store, { type: 'create', table: 'cluster', object: clusterDraft() })
  t.notThrows(() => authorize(store, 'own', reports(truncated)))
  const busy = { ...STATUS, ports }
  t.notThrows(() =>
    authorize(store, 'own', [{ type: 'observeTask', id: 'mine', nodeId: 'own', status: busy }]),
  )
  for (const action of reports(long)) {
    const expected = { code: 'INVALID_ARGUMENT', message: /is \d{6} bytes; a worker may report/ }
    t.throws(() => authorize(store, 'own', [action]), expected, action.type)
  }
  t.notThrows(() => authorize(store, 'boss', reports(long)))
})

test('a manager may only name its own users as the origin, and a worker may name none', (t) => {
  const store = storeWithNodes()
  const origin = { user: 'ann', nodeId: 'boss', command: 'service rm' }
  t.notThrows(() => authorize(store, 'boss', [], origin))
  const denied = { code: 'PERMISSION_DENIED', message: /the change has an invalid origin/ }
  t.throws(() => authorize(store, 'boss', [], { ...origin, nodeId: 'own' }), denied)
  t.throws(() => authorize(store, 'own', [], { ...origin, nodeId: 'own' }), denied)
})

test('a non-member may not propose anything', (t) => {
  const store = storeWithNodes()
  t.throws(() => authorize(store, 'stranger', []), {
    code: 'PERMISSION_DENIED',
    message: /^node stranger: not a member/,
  })
})

test('LatestTask runs one request at a time and skips all but the latest waiting one', async (t) => {
  const events: string[] = []
  const task = new LatestTask<string>(
    async (request) => {
      events.push(`${request} begins`)
      await Promise.resolve()
      events.push(`${request} ends`)
    },
    (error) => t.fail(String(error)),
  )
  task.request('a')
  await Promise.resolve()
  task.request('b')
  task.request('c')
  await task.settled()
  t.deepEqual(events, ['a begins', 'a ends', 'c begins', 'c ends'])
  task.request('d')
  await task.settled()
  t.is(events.at(-1), 'd ends')
})

test('LatestTask defers a request made by the running task until that task finishes', async (t) => {
  const events: string[] = []
  const task: LatestTask<string> = new LatestTask(
    async (request) => {
      events.push(`${request} begins`)
      if (request === 'a') task.request('b')
      await Promise.resolve()
      events.push(`${request} ends`)
    },
    (error) => t.fail(String(error)),
  )
  task.request('a')
  await task.settled()
  t.deepEqual(events, ['a begins', 'a ends', 'b begins', 'b ends'])
})

test('LatestTask reports a failure and still runs the next request', async (t) => {
  const failures: unknown[] = []
  const done: number[] = []
  const task = new LatestTask<number>(
    (request) => {
      if (request === 1) return Promise.reject(new Error('no'))
      done.push(request)
      return Promise.resolve()
    },
    (error) => failures.push(error),
  )
  await task.settled()
  task.request(1)
  await task.settled()
  task.request(2)
  await task.settled()
  t.is(failures.length, 1)
  t.deepEqual(done, [2])
})

test('a report is not cut inside a character', (t) => {
  t.is(truncateReportText('😀'.repeat(2_000)), `${'😀'.repeat(999)}…`)
})
