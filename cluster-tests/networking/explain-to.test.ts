/** Breaks the path between two services at each step, and compares `explain --to` with a real client. */
import test, { type ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import type { ConnectivityJson } from '../../src/features/connectivity/api-types.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

const missing = firstMissing('namespaces', 'nftables')
const kernelTest = testUnless(missing).serial

const IDLE = 'trap exit TERM; sleep 999999 & wait'
const SERVE = `httpd -p 80; httpd -p 127.0.0.1:81; ${IDLE}`

const resources = new AsyncDisposableStack()
let hosts: TestHosts
let swarm: HostSwarm

function create(name: string, flags: string, script = SERVE): Promise<string> {
  const options = `-d --name ${name} --dns 127.0.0.1 ${flags}`.split(' ')
  return skeinOk(swarm.node(0), 'service', 'create', ...options, IMAGE, 'sh', '-c', script)
}

/** Whether a program in the task of `web` can resolve the name and connect. */
async function connects(to: string): Promise<boolean> {
  const client = `nc -w 2 ${to.replace(':', ' ')} </dev/null`
  return (await skein(swarm.node(0), 'exec', 'web.1', 'sh', '-c', client)).code === 0
}

function explain(to: string, ...flags: string[]) {
  return skein(swarm.node(0), 'explain', 'web', '--to', to, ...flags)
}

/** Checks that a real connection fails, and that the output ends with this failure. */
async function fails(t: ExecutionContext, to: string, step: string, message: RegExp) {
  const [{ code, stdout }, isConnected] = await Promise.all([explain(to), connects(to)])
  t.log(stdout)
  t.false(isConnected)
  t.is(code, 1)
  t.true(stdout.startsWith(`web.1 on n1 fails to reach ${to} at the ${step} step\n`))
  t.regex(stdout.slice(stdout.indexOf('FAILED')), message)
}

test.before(async () => {
  if (missing !== undefined) return
  hosts = resources.use(new TestHosts('skex', '192.0.2', 2))
  swarm = resources.use(await HostSwarm.formed(hosts, 2, { managers: 1 }))
  const manager = swarm.node(0)
  const rule = { name: 'data', target: { services: ['vault'] }, from: { services: ['shop_db'] } }
  await api(manager.socket, 'POST', '/skein/policy', { network: [rule] })
  for (const Name of ['front', 'back'])
    await api(manager.socket, 'POST', '/networks/create', { Name, Driver: 'overlay' })
  const far = '--constraint node.hostname==n2'
  await create('web', '--network front --constraint node.hostname==n1')
  await create('shop_db', `--network name=front,alias=db -p 8080:80 ${far}`)
  await create('vault', `--network front ${far}`)
  await create('ledger', `--network back ${far}`)
  await create('sick', `--network front --health-cmd false --health-start-period 1h ${far}`)
  await swarm.untilRunning(manager, 4, 120_000)
  await until('sick to start', async () =>
    (await skeinOk(manager, 'service', 'ps', 'sick')).includes('Starting'),
  )
  await until('web to reach db', () => connects('db:80'))
})

test.after.always(() => resources.disposeAsync())

kernelTest('a working path passes every step, by any of its names', async (t) => {
  t.log((await explain('db:80')).stdout)
  for (const to of ['db:80', 'tasks.shop_db:80']) {
    const { code, stdout } = await explain(to, '--json')
    const { Steps } = at((JSON.parse(stdout) as ConnectivityJson).Clients, 0)
    t.deepEqual(
      Steps.map(({ Step, Result }) => `${Step} ${Result}`),
      ['name ok', 'network ok', 'policy ok', 'path ok', 'replicas ok', 'connection ok'],
    )
    t.is(code, 0)
    t.true(await connects(to))
  }
  const local = await explain('web:80')
  t.regex(local.stdout, /^web.1 on n1 reaches web:80\n.*packets pass within n1\n/s)
  await until('the audit log to record the probes', async () =>
    (await skeinOk(swarm.node(0), 'audit')).includes('explain --to db:80'),
  )
})

for (const [fault, to, step, message] of [
  ['a wrong name', 'shop-db:80', 'name', /Did you mean shop_db\?/],
  ['a missing shared network', 'ledger:80', 'network', /--network-add back web/],
  ['a network rule', 'vault:80', 'policy', /rule "data" refuses/],
  ['a closed port', 'db:82', 'replicas', /nothing listens on port 82.*\n.* on 80\./],
  ['a port on loopback', 'db:81', 'replicas', /only on localhost/],
  ['the published port', 'db:8080', 'replicas', /target port instead: db:80/],
  ['a failing health check', 'sick:80', 'replicas', /health check has not passed/],
] as const) {
  kernelTest(`${fault} is named as the cause`, (t) => fails(t, to, step, message))
}

kernelTest('a firewall that drops overlay traffic while the mesh is up is found', async (t) => {
  const chain = 'chain cut { type filter hook forward priority 0; iifname "sv*" drop; }'
  hosts.run(1, 'nft', `table ip blocker { ${chain}; }`)
  t.teardown(() => void hosts.run(1, 'nft', 'delete table ip blocker'))
  await fails(t, 'db:80', 'path', /no packets pass from n1 to n2 over the overlay, although/)
})

kernelTest('a firewall that drops DNS queries is found', async (t) => {
  const chain = 'chain cut { type filter hook input priority 0; iifname "sk*" drop; }'
  hosts.run(0, 'nft', `table ip blocker { ${chain}; }`)
  t.teardown(() => void hosts.run(0, 'nft', 'delete table ip blocker'))
  await fails(t, 'db:80', 'name', /cannot connect to the DNS resolver on n1: timed out/)
})

kernelTest('a client whose node does not answer is not reported as working', async (t) => {
  await swarm.node(1).kill()
  const { code, stdout } = await skein(swarm.node(0), 'explain', 'vault', '--to', 'web:80')
  t.log(stdout)
  t.is(code, 2)
  t.regex(stdout, /not checked +connection +node n2 does not answer/)
})
