/** Tests network rules on two workers that reach each other only through their manager. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import test from 'ava'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { SKEIN, api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { addressIn, attempt, connect } from '../harness/policy-swarm.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'

const missing = firstMissing('namespaces', 'nftables')
const kernelTest = testUnless(missing).serial

const [MANAGER, CLIENTS, SERVER] = [0, 1, 2]
const IDLE = 'trap exit TERM; sleep 999999 & wait'
const SERVE = `httpd -p 80; httpd -p 81; ${IDLE}`
const RULE = {
  name: 'data',
  target: { services: ['db', 'boxed'] },
  from: { services: ['api', 'load', 'newcomer'] },
}

const resources = new AsyncDisposableStack()
let hosts: TestHosts
let swarm: HostSwarm

function cli(...args: string[]): Promise<string> {
  return skeinOk(swarm.node(MANAGER), ...args)
}

function create(name: string, node: number, script: string, ...flags: string[]): Promise<string> {
  const common = `-d --network shop --restart-delay 100ms --constraint node.hostname==n${node + 1}`
  const options = ['--name', name, ...common.split(' '), ...flags]
  return cli('service', 'create', ...options, IMAGE, 'sh', '-c', script)
}

function apply(...network: object[]): Promise<unknown> {
  return api(swarm.node(MANAGER).socket, 'POST', '/skein/policy', { network })
}

function taskOf(service: string) {
  const find = async () => (await runningTasks(swarm.node(MANAGER), service))[0] ?? false
  return until(`${service} to run`, find, 60_000)
}

async function namespace(service: string): Promise<string> {
  return namespaceOf(await taskOf(service))
}

/** Returns the results of connecting from `api` and from `web`. */
async function results(address: string, port = 81): Promise<string[]> {
  const clients = [await namespace('api'), await namespace('web')]
  return Promise.all(clients.map((client) => attempt([client, address, port])))
}

function policyTable(node: number): string | undefined {
  return /ip skein_\w+_policy/.exec(hosts.run(node, 'nft', 'list', 'tables'))?.[0]
}

test.before(async (t) => {
  if (missing !== undefined) return
  t.timeout(180_000)
  hosts = resources.use(new TestHosts('sknf', '192.0.2', 3))
  const from = `ip saddr ${hosts.addresses[CLIENTS]} drop; ip6 saddr ${hosts.addresses6[CLIENTS]} drop`
  const chain = `chain in { type filter hook input priority 0; ${from}; };`
  hosts.run(SERVER, 'nft', `table inet apart { ${chain} }`)
  const flags = firstMissing('runsc') ? [] : ['--add-runtime', `gvisor=${RUNSC}`]
  swarm = resources.use(new HostSwarm(hosts, 3, [{}, {}, { program: { command: [SKEIN], flags } }]))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage(swarm.node(MANAGER))
  await cli('network', 'create', '-d', 'overlay', 'shop')
  await create('db', SERVER, SERVE, '--publish', '8080:80')
  await create('near', SERVER, IDLE)
  for (const name of ['api', 'web']) await create(name, CLIENTS, IDLE)
  const db = addressIn(await namespace('db'))
  await until('a relay', async () => (await results(db)).join() === 'allowed,allowed', 90_000)
  await apply(RULE)
  await until('the tables', () => Promise.resolve([0, 1, 2].every(policyTable)))
})

test.after.always(() => resources.disposeAsync())

kernelTest('rules apply to traffic that a third node relays', async (t) => {
  const [db, vip] = [addressIn(await namespace('db')), at(resolve(await taskOf('api'), 'db'), 0)]
  for (const address of [db, vip]) t.deepEqual(await results(address), ['allowed', 'refused'])
  t.deepEqual(await results(at(hosts.addresses, CLIENTS), 8080), ['allowed', 'allowed'])
  const [, relay = ''] = /via (\S+)/.exec(hosts.run(CLIENTS, 'ip', 'route', 'get', db)) ?? []
  t.true(hosts.run(MANAGER, 'ip', 'addr').includes(`inet ${relay}/`))
})

kernelTest('no connection is refused while clients and rules change', async (t) => {
  const request = String.raw`printf 'GET / HTTP/1.0\r\n\r\n' | nc db 81 | grep -q HTTP`
  const loop = `while [ -z "$end" ]; do ${request} && echo ok || echo failed; sleep 0.2; done`
  await create('load', CLIENTS, `trap end=1 TERM; ${loop}`, '--update-order', 'start-first')
  await taskOf('load')
  await cli('service', 'scale', 'load=2')
  await apply({ name: 'other', target: { services: ['web'] }, to: [] }, RULE)
  await cli('service', 'update', '--force', '--update-monitor', '1ms', 'load')
  await apply(RULE)
  const lines = (await cli('service', 'logs', '--raw', 'load')).trim().split('\n')
  await cli('service', 'rm', 'load')
  t.deepEqual(new Set(lines), new Set(['ok']))
})

kernelTest('a node that has not heard of a new client does not refuse it', async (t) => {
  const [server, db] = [swarm.node(SERVER), addressIn(await namespace('db'))]
  await server.kill('SIGKILL')
  await create('newcomer', CLIENTS, IDLE)
  const connection = [await namespace('newcomer'), db, 81] as const
  const result = await attempt(connection)
  await server.start()
  t.is(result, 'no answer')
  await until('a connection', async () => (await attempt(connection)) === 'allowed', 60_000)
})

kernelTest('a stopping daemon leaves its tasks connected', async (t) => {
  const [server, db] = [swarm.node(SERVER), await namespace('db')]
  const list = (): string[] =>
    hosts
      .run(SERVER, 'nft', '-s', 'list', 'ruleset')
      .match(new RegExp(`.*${addressIn(db)}\\b.*`, 'g')) ?? []
  const before = list()
  // An open connection through the userspace proxy makes the shutdown wait.
  const socket = await connect([at(hosts.names, SERVER), '127.0.0.1', 8080])
  socket.on('error', () => socket.destroy())
  await server.kill('SIGTERM')
  t.teardown(() => server.start())
  t.deepEqual(list(), before)
  t.is(await attempt([at(hosts.names, MANAGER), at(hosts.addresses, SERVER), 8080]), 'allowed')
})

testUnless(missing ?? firstMissing('runsc')).serial(
  'a node can tell when a protected sandbox is ready',
  async (t) => {
    await create('boxed', SERVER, SERVE, '-l', 'skein.runtime=gvisor', '--publish', '8081:80')
    await taskOf('boxed')
    const address = at(resolve(await taskOf('api'), 'tasks.boxed'), 0)
    await until('a connection', async () => (await results(address))[0] === 'allowed', 60_000)
    t.deepEqual(await results(address), ['allowed', 'refused'])
    t.is(await attempt([at(hosts.names, SERVER), address, 81]), 'allowed')
    t.is(await attempt([await namespace('near'), address, 81]), 'refused')
  },
)

kernelTest('while nft fails, new tasks are rejected, and local restarts wait', async (t) => {
  const [node, old] = [swarm.node(CLIENTS), await taskOf('api')]
  const [address, db] = [addressIn(namespaceOf(old)), addressIn(await namespace('db'))]
  const table = policyTable(CLIENTS)
  hosts.run(SERVER, 'nft', 'delete table inet apart')
  // No other program can change a table while its owner runs.
  const [file = '', ...args] = TestHosts.inside(at(hosts.names, CLIENTS))
  const owner = spawn(file, [...args, '/usr/sbin/nft', '-i'], {
    stdio: ['pipe', 'ignore', 'inherit'],
  })
  t.teardown(() => owner.kill())
  owner.stdin.write(`delete table ${table}; add table ${table} { flags owner; }\n`)
  const warning = await until('the error', async () => {
    const { stderr } = await skein(node, 'info')
    return stderr.includes('network rules cannot be applied') && stderr
  })
  t.is(warning.match(/Operation not permitted/g)?.length, 1)
  await create('late', CLIENTS, IDLE)
  const isRejected = async (): Promise<boolean> =>
    /Rejected.*network rules cannot be applied/.test(
      await cli('service', 'ps', '--no-trunc', 'late'),
    )
  await until('a new task to be rejected', isRejected, 30_000)

  await swarm.node(MANAGER).kill('SIGKILL')
  process.kill(old.Status.ContainerStatus?.PID ?? Number.NaN, 'SIGKILL')
  await until('the exit', async () => (await skeinOk(node, 'ps', '-a')).includes('Exited (137)'))
  owner.stdin.end()
  await once(owner, 'exit')
  const client = await until(
    'the restart',
    async () => {
      const containers = (await api(node.socket, 'GET', '/containers/json')) as { Id: string }[]
      const names = containers.map(({ Id }) => `skein-${Id}`)
      return names.find((name) => name !== namespaceOf(old) && addressIn(name) === address) ?? false
    },
    60_000,
  )
  await until('a connection', async () => (await attempt([client, db, 81])) === 'allowed', 60_000)
})
