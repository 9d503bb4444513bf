/** Tests network rules over the mesh, and while daemons, tasks and rules come and go. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { decode, encode } from 'dns-packet'
import test from 'ava'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { bindInNetns } from '../../src/network/testing/netns-sockets.ts'
import { api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { TestHosts, runInside } from '../harness/hosts.ts'
import {
  DOCUMENTED_POLICY,
  EXPECTED_RESULTS,
  PRIVATE_PORT,
  PolicySwarm,
  addressIn,
  attempt,
  connect,
  type Connection,
} from '../harness/policy-swarm.ts'
import { scrape } from '../harness/metrics.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

function untilResult(connection: Connection, expected: string): Promise<boolean> {
  return until(
    `${connection.join(' ')} to be ${expected}`,
    async () => {
      const result = await attempt(connection)
      if (result !== expected) throw new Error(result)
      return true
    },
    20_000,
  )
}

/** Returns the connection from a service's task on a node to the address of `db`. */
async function toDb(site: PolicySwarm, service: string, node: number): Promise<Connection> {
  return [
    await site.namespace(service, node),
    addressIn(await site.namespace('db', 1)),
    PRIVATE_PORT,
  ]
}

function deleteTables(site: PolicySwarm, node: number): void {
  for (const table of site.tables(node)) site.hosts.run(node, 'nft', `delete table ${table}`)
}

kernelTest('the results are the same over the mesh, and without a bridge filter', async (t) => {
  const prepare = (hosts: TestHosts) => {
    const chain = 'chain in { type filter hook input priority 0; udp dport 4789-4790 drop; };'
    const unfilter = 'for f in /proc/sys/net/bridge/*-ip*tables; do [ ! -e $f ] || echo 0 >$f; done'
    for (const node of [0, 1]) {
      hosts.run(node, 'nft', `table ip blocked { ${chain} }`)
      hosts.run(node, 'sh', '-c', unfilter)
    }
  }
  await using site = await PolicySwarm.start({ prepare })
  await site.untilAllAllowed(60_000)
  await site.apply(DOCUMENTED_POLICY)
  await site.untilTables(2)
  t.deepEqual(await site.results(), EXPECTED_RESULTS)
})

kernelTest('a new rule ends connections, and applies before a task starts', async (t) => {
  await using site = await PolicySwarm.start()
  const manager = site.swarm.node(0)
  await site.untilAllAllowed()
  const [kept, cut] = [
    await connect(await toDb(site, 'api', 0)),
    await connect(await toDb(site, 'web', 0)),
  ]
  const target = { services: ['early'] }
  await site.apply({
    network: [
      ...DOCUMENTED_POLICY.network,
      { name: 'dns', target: { services: ['web'] }, to: ['192.0.2.3:50-60/udp'] },
      { name: 'early', target, from: {}, to: [] },
    ],
  })
  await site.untilTables(2)
  for (const socket of [kept, cut]) socket.write('GET / HTTP/1.0\r\n\r\n')
  await Promise.all([once(kept, 'data'), t.throwsAsync(once(cut, 'data'), { code: 'ECONNRESET' })])
  kept.destroy()

  const outside = at(site.hosts.addresses, 2)
  const nameServer = createSocket('udp4', (query, { port, address }) => {
    const { id = 0, questions = [] } = decode(query)
    const answers = [{ type: 'A' as const, name: at(questions, 0).name, data: outside }]
    nameServer.send(encode({ type: 'response', id, questions, answers }), port, address)
  })
  t.teardown(() => nameServer.close())
  bindInNetns(nameServer, `/run/netns/${site.hosts.names[2]}`, 53)
  const script = `nc ${outside} 443 </dev/null >/dev/null; echo "connect $?"
    for name in db outside.test; do nslookup -type=A $name >/dev/null; echo "$name $?"; done
    httpd -p 80; trap exit TERM; sleep 999999 & wait`
  const container = {
    Command: ['sh', '-c', script],
    DNSConfig: { Nameservers: [outside] },
    Healthcheck: { Test: ['CMD-SHELL', 'nc 127.0.0.1 80 </dev/null'], Interval: 5e8, Retries: 100 },
  }
  for (const [name, status] of [
    ['early', 1],
    ['free', 0],
  ] as const) {
    await site.create(name, { node: 1, container })
    await site.namespace(name, 1)
    const logs = await skeinOk(manager, 'service', 'logs', '--raw', name)
    t.deepEqual(logs.match(/^\S+ \d$/gm), [`connect ${status}`, 'db 0', `outside.test ${status}`])
  }
  t.is(resolve(at(await runningTasks(manager, 'web'), 0), 'db').length, 1)

  const queryDirectly = async (service: string): Promise<number | null | undefined> => {
    const [file = '', ...args] = TestHosts.inside(await site.namespace(service, 1))
    return (await run(file, [...args, 'busybox', 'nslookup', '-type=A', 'outside.test', outside]))
      .code
  }
  t.deepEqual([await queryDirectly('web'), await queryDirectly('early')], [0, 1])
})

kernelTest(
  'rules outlast the daemon, a reboot and their deletion, but not the policy',
  async (t) => {
    await using site = await PolicySwarm.start()
    const [manager, worker] = [site.swarm.node(0), site.swarm.node(1)]
    await site.untilAllAllowed()
    await site.apply(DOCUMENTED_POLICY)
    await site.untilTables(2)
    const [allowed, refused] = [await toDb(site, 'api', 1), await toDb(site, 'web', 1)]
    const [farAllowed, farRefused] = [await toDb(site, 'api', 0), await toDb(site, 'web', 0)]

    deleteTables(site, 1)
    await site.untilTables(2)
    t.deepEqual([await attempt(allowed), await attempt(refused)], ['allowed', 'refused'])

    await worker.kill('SIGTERM')
    await manager.kill('SIGKILL')
    t.deepEqual([await attempt(allowed), await attempt(refused)], ['allowed', 'refused'])
    deleteTables(site, 0)
    t.is(await attempt(farRefused), 'no answer', 'the destination does not depend on the sender')
    t.is(await attempt(farAllowed), 'allowed')

    const addresses = [allowed, refused].map(([namespace]) => addressIn(namespace))
    await site.swarm.cutPower(worker)
    site.hosts.run(1, 'nft', 'flush ruleset')
    await worker.start()
    const restarted = async (address: string): Promise<Connection> => {
      const namespace = await until(`the task at ${address} to restart`, async () => {
        const containers = (await api(worker.socket, 'GET', '/containers/json')) as { Id: string }[]
        return (
          containers
            .map(({ Id }) => `skein-${Id}`)
            .filter((name) => name !== allowed[0] && name !== refused[0])
            .find((name) => addressIn(name) === address) ?? false
        )
      })
      return [namespace, allowed[1], PRIVATE_PORT]
    }
    const [newApi, newWeb] = [await restarted(at(addresses, 0)), await restarted(at(addresses, 1))]
    await untilResult(newApi, 'allowed')
    t.is(await attempt(newWeb), 'refused')

    await worker.kill('SIGKILL')
    await manager.start()
    await site.swarm.leader([manager])
    await site.removePolicy()
    await worker.start()
    await site.untilTables(0)

    await site.apply(DOCUMENTED_POLICY)
    await site.untilTables(2)
    await skeinOk(worker, 'swarm', 'leave')
    t.deepEqual(site.tables(1), [])
  },
)

kernelTest("a reused address is refused although the destination's node is behind", async (t) => {
  // Addresses are assigned in rotation, so a small subnet soon reuses one.
  const initFlags = ['--default-addr-pool', '10.77.0.0/16', '--default-addr-pool-mask-length', '28']
  await using site = await PolicySwarm.start({ initFlags })
  const manager = site.swarm.node(0)
  await site.untilAllAllowed()
  await site.apply(DOCUMENTED_POLICY)
  await site.untilTables(2)
  const [client, ...destination] = await toDb(site, 'api', 0)
  const address = addressIn(client)
  await site.swarm.node(1).kill('SIGKILL')
  await skeinOk(manager, 'service', 'rm', 'api')
  await until('the task to be deleted', async () => {
    return (await site.swarm.tasks(manager)).every((task) => namespaceOf(task) !== client)
  })
  const heir = await until(
    `a new task to get ${address}`,
    async () => {
      await site.create('heir', { node: 0 })
      const namespace = await site.namespace('heir', 0)
      if (addressIn(namespace) === address) return namespace
      await skeinOk(manager, 'service', 'rm', 'heir')
      return false
    },
    120_000,
  )
  t.is(await attempt([heir, ...destination]), 'refused')
  const metrics = await scrape(manager)
  t.is(metrics.value('skein_network_policy_dropped_packets_total', { rule: 'data' }), 1)
  t.true(
    runInside(
      at(site.hosts.names, 1),
      'nft',
      `list set ${site.tables(1)[0]} sk_admitted_0_data`,
    ).includes(address),
  )
})

test.serial(
  'a node that cannot enforce a rule reports its task, and refuses new ones',
  async (t) => {
    await using swarm = new TestSwarm(1, 238)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const node = swarm.node(0)
    await skeinOk(
      node,
      'service',
      'create',
      '-d',
      '--restart-delay',
      '100ms',
      '--name',
      'db',
      IMAGE,
    )
    const [task] = await swarm.untilRunning(node, 1)
    await api(node.socket, 'POST', '/skein/policy', DOCUMENTED_POLICY)
    for (const command of [['policy', 'check'], ['status']]) {
      const { stdout, stderr } = await skein(node, ...command)
      t.regex(stdout + stderr, /a task runs on n1, which cannot enforce the rule/)
    }

    process.kill(task?.Status.ContainerStatus?.PID ?? Number.NaN, 'SIGKILL')
    await until('the node to refuse the restart', async () => {
      const tasks = await skeinOk(node, 'service', 'ps', '--no-trunc', 'db')
      return tasks.includes('network rule "data": the node cannot enforce the rule')
    })
    await skeinOk(node, 'service', 'create', '-d', '--name', 'vault', IMAGE)
    const { stdout } = await skein(node, 'explain', 'vault')
    t.regex(
      stdout.replaceAll(/\s+/g, ' '),
      /cannot enforce the network rule "data": it uses the userspace/,
    )
    t.deepEqual(await swarm.running(node), [])
  },
)
