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
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import { identifyProcess } from '../process-identity.ts'
import { openSocket } from '../../api/http/socket.ts'
import { delay, systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { DnsService } from '../../network/dns/dns-service.ts'
import {
  NO_NETWORK,
  BACK,
  BOTH,
  FRONT,
  CUSTOM_DNS,
  sendQuery,
  data,
  startUpstream,
  rcode,
  createStore,
} from '../../network/dns/testing/fixture.ts'
import { loadNative } from '../addon.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { lockDataDirectory } from '../../daemon/data-directory/data-lock.ts'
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
  const DNSConfig = { Nameservers: ['127.0.0.1#1', server.address] }
  const spec = { ContainerSpec: { Image: 'web:1', DNSConfig } }
  const object = taskDraft('picky', { nodeId: 'here', address: CUSTOM_DNS, spec })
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
      const answer = await sendQuery({ host, port }, from, { name, type })
      found.push([from, name, type, rcode(answer), data(answer), answer.answers?.[0]?.name])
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
  [FRONT, 'store'],
  [FRONT, 'tasks.nothing'],
  [FRONT, 'nothing.front'],
  [BOTH, 'store'],
  [BACK, 'store', 'AAAA'],
  [BACK, 'example.org'],
  [NO_NETWORK, 'web'],
  [CUSTOM_DNS, 'example.org'],
  ['127.0.0.99', 'web'],
] as const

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
