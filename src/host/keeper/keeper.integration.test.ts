/** Tests the real keeper process: while the daemon is down, it must answer as the daemon did. */
import { once } from 'node:events'
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { createServer, request } from 'node:http'
import { connect, createServer as createNetServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import type { RecordType } from 'dns-packet'
import { identifyProcess } from '../process-identity.ts'
import { openSocket } from '../../http/socket.ts'
import { defined } from '../../base/assert.ts'
import { delay, systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { DnsService } from '../../network/dns/dns-service.ts'
import {
  BACK,
  BOTH,
  FRONT,
  CUSTOM_DNS,
  sendQuery,
  sendStreamQuery,
  data,
  startUpstream,
  rcode,
  createStore,
} from '../../network/dns/testing/fixture.ts'
import { loadNative } from '../addon.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { lockDataDirectory } from '../../setup/data-directory/data-lock.ts'
import { Keeper, connectToKeeper, stopKeeper } from './keeper.ts'
import { CALLER, WEB_ADDRESS, fillForwardingSlots, loadNames } from '../testing/keeper-steps.ts'

const load = loadNative()
const missingAddon = load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined
const addonTest = testUnless(missingAddon).serial

/** Creates a data directory with a task that runs for as long as the test does. */
function dataDirectory(t: ExecutionContext): {
  readonly path: string
  readonly endTask: () => void
} {
  const path = mkdtempSync(join(tmpdir(), 'skein-keeper-test-'))
  const task = join(path, 'tasks', 'task')
  mkdirSync(task, { recursive: true })
  writeFileSync(join(task, 'process.json'), JSON.stringify(identifyProcess(process.pid)))
  const endTask = (): void => rmSync(task, { recursive: true, force: true })
  t.teardown(async () => {
    await stopKeeper(path)
    rmSync(path, { recursive: true })
  })
  return { path, endTask }
}

async function open(directory: string): Promise<Keeper> {
  const found = await Keeper.open({ load, log: silentLogger }, directory)
  if (found.type === 'absent') throw new Error(found.reason)
  return found.keeper
}

addonTest('the keeper resolves names exactly as the daemon did', async (t) => {
  const { path } = dataDirectory(t)
  const host = '127.0.0.53'
  const port = 20_000 + (process.pid % 10_000)
  const store = createStore()
  const server = await startUpstream(t, (name) => [{ type: 'A', name, ttl: 60, data: '192.0.2.1' }])
  const failing = await startUpstream(t, () => [], { rcode: 2 })
  const DNSConfig = { Nameservers: ['127.0.0.1#1', failing.address, server.address] }
  const spec = { ContainerSpec: { Image: 'web:1', DNSConfig } }
  const networks = [{ networkId: 'front', aliases: [] }]
  const offline = { ContainerSpec: { Image: 'web:1', DNSConfig: { Nameservers: ['127.0.0.1#1'] } } }
  for (const object of [
    taskDraft('picky', { nodeId: 'here', address: CUSTOM_DNS, networks, spec }),
    taskDraft('offline', { nodeId: 'here', address: OFFLINE, spec: offline }),
  ])
    writeTo(store, { type: 'create', table: 'tasks', object })
  const keeper = await open(path)
  const tasks = (): ReturnType<typeof store.list<'tasks'>> => store.find('tasks', 'nodeId', 'here')
  const service = new DnsService(
    {
      ...{ store, keeper, clock: systemClock, random: seededRandom(1), log: silentLogger },
      ownTasks: { tasks, onChange: () => () => {} },
      ipv6Of: (address) => toIpv6Address('fd00::', address),
    },
    { nodeId: 'here', hasVirtualAddresses: true, routed: true, port },
  )
  await service.listen(host)
  const answers = async (): Promise<unknown[]> => {
    const found: unknown[] = []
    for (const [from, name, type = 'A'] of QUERIES) {
      for (const send of [sendQuery, sendStreamQuery]) {
        const answer = await send({ host, port }, from, { name, type })
        found.push([from, name, type, rcode(answer), data(answer), answer.answers?.[0]?.name])
      }
    }
    return found
  }
  // Changes must reach the keeper even if no query follows them.
  writeTo(store, { type: 'remove', table: 'services', id: 'alone' })
  const before = await answers()
  t.like(before[0], ['127.0.0.11', 'web', 'A', 'NOERROR', ['10.96.0.3']])
  await delay(systemClock, 1_000)
  await service.close({ permanently: false })
  await keeper.close()
  t.deepEqual(await answers(), before)
})

const reverseName = (address: string): string =>
  `${address.split('.').toReversed().join('.')}.in-addr.arpa`
const IPV6_REVERSE_NAME = `3.0.0.0.0.6.a.0.${'0.'.repeat(20)}0.0.d.f.ip6.arpa`

/** A task whose only name server does not respond. */
const OFFLINE = '127.0.0.16'

const QUERIES = [
  [FRONT, 'web'],
  [FRONT, 'SHOP'],
  [FRONT, 'web.front'],
  [FRONT, 'tasks.web'],
  [FRONT, 'web.1.web-task-0001'],
  [FRONT, 'gate'],
  [FRONT, 'web', 'AAAA'],
  [FRONT, 'web', 'TXT'],
  [FRONT, reverseName(FRONT), 'PTR'],
  [FRONT, IPV6_REVERSE_NAME, 'PTR'],
  [FRONT, 'tasks.shop'],
  [FRONT, 'peers.shop.front'],
  [CUSTOM_DNS, 'store'],
  [CUSTOM_DNS, 'tasks.example.org'],
  [CUSTOM_DNS, 'tasks.nothing.front'],
  [CUSTOM_DNS, 'nothing.front'],
  [OFFLINE, 'web'],
  [OFFLINE, 'peers.web'],
  [OFFLINE, 'example.org'],
  [BOTH, 'store'],
  [BACK, 'store', 'AAAA'],
  [BACK, 'example.org'],
  [CUSTOM_DNS, 'example.org'],
  ['127.0.0.99', 'web'],
] as const

addonTest('a long answer is marked as truncated over UDP and complete over TCP', async (t) => {
  const keeper = await open(dataDirectory(t).path)
  const resolver = await loadNames(t, keeper, '127.0.0.56')
  closeSync(await keeper.listen(`tcp ${resolver.host} ${resolver.port}`))
  const many = Array.from({ length: 1_000 }, (_, i) => `10.32.${i >> 8}.${i & 255}`)
  keeper.set('nfront/tasks.web', `1 ${many.join(' ')}`)
  await keeper.close()
  const truncated = await sendQuery(resolver, CALLER, { name: 'tasks.web' })
  t.deepEqual([truncated.flag_tc, data(truncated).length], [true, 30])
  const complete = await sendStreamQuery(resolver, CALLER, { name: 'tasks.web' })
  t.false(complete.flag_tc)
  t.deepEqual(data(complete).map(String).toSorted(), many.toSorted())
})

addonTest('node-local names are independent of the swarm, and fall back to it', async (t) => {
  const keeper = await open(dataDirectory(t).path)
  const { port } = await loadNames(t, keeper, '127.0.0.57')
  const local = defined(keeper.local(), 'support for node-local networks')
  const [host, unlisted, caller] = ['127.0.0.58', '127.0.0.59', '127.0.0.20']
  for (const address of [host, unlisted]) closeSync(await local.listen(`tcp ${address} ${port}`))
  local.renew()
  local.set(`l${host}`, '1')
  local.set(`c${caller}`, '0 lan')
  local.set(`s${caller}`, CALLER)
  local.set('wlan', 'lan 0')
  local.set('nlan/db', '1 172.18.0.2 fd00::a60:3')
  local.set('rlan/fd00::a60:3', 'db')
  local.ready()
  await keeper.close()
  const resolve = async (name: string, type: RecordType = 'A'): Promise<unknown> =>
    data(await sendStreamQuery({ host, port }, caller, { name, type }))
  t.deepEqual([await resolve('db'), await resolve('web')], [['172.18.0.2'], [WEB_ADDRESS]])
  t.deepEqual(await resolve('db', 'AAAA'), ['fd00::a60:3'])
  t.deepEqual(await resolve(IPV6_REVERSE_NAME, 'PTR'), ['db.lan'])
  t.is(rcode(await sendStreamQuery({ host, port }, CALLER, { name: 'db' })), 'REFUSED')
  await t.throwsAsync(sendStreamQuery({ host: unlisted, port }, caller, { name: 'db' }), {
    code: 'ECONNREFUSED',
  })
})

addonTest(
  'the API socket survives a daemon restart, and is removed after the last daemon and task',
  async (t) => {
    const { path, endTask } = dataDirectory(t)
    const socketPath = join(path, 'api.sock')
    const serve = async (answer: string): Promise<{ close(): Promise<void> }> => {
      const keeper = await open(path)
      const server = createServer((_, response) => response.end(answer))
      await openSocket(server, socketPath, keeper)
      const close = async (): Promise<void> => {
        server.close()
        server.closeAllConnections()
        await once(server, 'close')
        await keeper.close()
      }
      return { close }
    }
    const first = await serve('first')
    t.is(await get(socketPath), 'first')
    const { ino: inode, mode } = statSync(socketPath)
    t.is(mode & 0o777, 0o660)
    await first.close()
    const early = get(socketPath)
    const second = await serve('second')
    t.is(await early, 'second', 'a request made while the daemon was down waited for it')
    t.is(statSync(socketPath).ino, inode)
    endTask()
    t.is(await get(socketPath), 'second')
    await second.close()
    while (readFileSync('/proc/net/unix', 'utf8').includes(path)) await delay(systemClock, 20)
    t.false(await exists(socketPath), 'the socket file was removed')
  },
)

addonTest(
  'the keeper exits when a daemon locks the directory without connecting to it',
  async (t) => {
    const { path } = dataDirectory(t)
    const socketPath = join(path, 'api.sock')
    const first = await open(path)
    await first.listen(`unix ${socketPath}`)
    await first.close()
    const connection = await connectToKeeper(path)
    await (await lockDataDirectory(path)).release()
    await delay(systemClock, 200)
    t.true(await exists(socketPath), 'the keeper stays for a daemon that connected first')
    connection?.destroy()
    await delay(systemClock, 200)
    await (await lockDataDirectory(path)).release()
    while (await exists(socketPath)) await delay(systemClock, 20)
    t.is(await connectToKeeper(path), undefined)
  },
)

addonTest('a daemon without the addon stops the keeper and frees the API socket', async (t) => {
  const { path } = dataDirectory(t)
  const socketPath = join(path, 'api.sock')
  const first = await open(path)
  await first.listen(`unix ${socketPath}`)
  await first.close()
  const noAddon = { type: 'absent', reason: 'no compiler' } as const
  const found = await Keeper.open({ load: noAddon, log: silentLogger }, path)
  t.deepEqual(found, noAddon)
  t.false(await exists(socketPath))
})

addonTest(
  'DNS queries waiting for an unresponsive server cannot lock the daemon out',
  async (t) => {
    const { path } = dataDirectory(t)
    const keeper = await open(path)
    const resolver = await loadNames(t, keeper, '127.0.0.54')
    await keeper.close()
    await fillForwardingSlots(resolver)
    // A plain connection, because `Keeper` would retry until a slot is free.
    const connection = connect(join(path, 'keeper.sock'))
    t.regex(await text(connection.end('version\n')), /^version \d+\n$/)
    t.deepEqual(data(await sendQuery(resolver, CALLER, { name: 'web' })), [WEB_ADDRESS])
    const next = await connectToKeeper(path)
    t.false(next?.isOutdated, 'the versions in C and TypeScript agree')
    next?.destroy()
  },
)

addonTest(
  'the keeper of a newer release that was rolled back is due for replacement',
  async (t) => {
    const { path } = dataDirectory(t)
    const newer = createNetServer((socket) => socket.resume().write('version 999\nerror 22\n'))
    t.teardown(() => void newer.close())
    await once(newer.listen(join(path, 'keeper.sock')), 'listening')
    const connection = await connectToKeeper(path)
    t.true(connection?.isOutdated)
    await connection?.close()
    await once(newer.close(), 'close')
  },
)

addonTest('text with a line break never reaches the keeper as a command', async (t) => {
  const { path } = dataDirectory(t)
  const keeper = await open(path)
  const rejected = { code: 'INVALID_ARGUMENT' }
  t.throws(() => keeper.set('c10.0.0.2', '1 front\nend'), rejected)
  await t.throwsAsync(keeper.listen(`unix ${path}/a\nend`), rejected)
  closeSync(await keeper.listen(`unix ${path}/api.sock`))
  await keeper.close()
})

function get(socketPath: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const outgoing = request({ socketPath, path: '/' }, (response) => {
      response.setEncoding('utf8').once('data', resolve)
    })
    outgoing.once('error', reject)
    outgoing.end()
  })
}

function exists(path: string): Promise<boolean> {
  return Promise.resolve(statSync(path, { throwIfNoEntry: false }) !== undefined)
}
