/**
 * Simulates a machine that gets its address after the daemon has started, as with a slow DHCP
 * server after a power cut. The hosts are two network namespaces, and the test removes and restores
 * one address.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { pids } from '../harness/web.ts'

const hostTest = testRequiring('namespaces').serial

hostTest('a node becomes active as soon as its address is assigned', async (t) => {
  using hosts = new TestHosts('skt-l', '10.78.4', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const service = ['service', 'create', '--detach', '--name', 'web', '--mode', 'global']
  await skeinOk(manager, ...service, IMAGE)
  const before = pids(await swarm.untilRunning(manager, 2))

  await worker.kill('SIGTERM')
  const address = [`${hosts.addresses[1]}/24`, 'dev', 'eth0']
  hosts.run(1, 'ip', 'addr', 'del', ...address)
  await worker.start()
  const { pid } = worker
  const info = await skeinOk(worker, 'info')
  t.log(/Error: .*/.exec(info)?.[0])
  t.regex(info, /Swarm: error[^]* Error: .*keeps trying.*address is not assigned to any interface/)
  const inspected = await skein(worker, 'node', 'inspect', 'self')
  t.regex(inspected.stderr, /address is not assigned to any interface/)
  for (const containerPid of before)
    t.notThrows(() => process.kill(containerPid, 0), 'the container must keep running')

  hosts.run(1, 'ip', 'addr', 'add', ...address)
  const startedAt = performance.now()
  await until('the node to become active', async () => {
    return (await skeinOk(worker, 'info')).includes('Swarm: active')
  })
  t.log(`active ${(performance.now() - startedAt).toFixed(0)} ms after the address was added`)
  await swarm.untilReady(manager, 2)
  t.is(worker.pid, pid)
  t.deepEqual(pids(await swarm.untilRunning(manager, 2)), before)
  await skeinOk(manager, 'service', 'update', '--detach', '--env-add', 'NEW=1', 'web')
  await until('new containers on both nodes', async () => {
    const current = pids(await swarm.running(manager))
    return current.length === 2 && current.every((containerPid) => !before.includes(containerPid))
  })
})

hostTest(
  'a swarm initialised without an address advertises an address that is assigned later',
  async (t) => {
    using hosts = new TestHosts('skt-l', '10.78.5', 2)
    await using swarm = new HostSwarm(hosts)
    const first = swarm.node(0)
    const [host = ''] = hosts.addresses
    hosts.run(0, 'ip', 'addr', 'flush', 'dev', 'eth0')
    await swarm.start()
    const output = await skeinOk(first, 'swarm', 'init', '--listen-addr', '0.0.0.0:2378')
    t.regex(output, / 127\.0\.0\.1:2378/)
    hosts.run(0, 'ip', 'addr', 'add', `${host}/24`, 'dev', 'eth0')
    const command = await until('the join command to show the new address', async () => {
      const text = await skeinOk(first, 'swarm', 'join-token', 'worker')
      return text.includes(` ${host}:2378`) && text
    })
    const [, ...args] = /skein (swarm join .*)/.exec(command)?.[1]?.split(' ') ?? []
    await skeinOk(swarm.node(1), 'swarm', ...args)
    await swarm.untilReady(first, 2)
    t.deepEqual((await swarm.nodes(first)).map(({ Status }) => Status.Addr).toSorted(), [
      ...hosts.addresses,
    ])
  },
)
