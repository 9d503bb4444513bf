/**
 * Checks that a node's identity does not depend on its address. The hosts are network namespaces on
 * one link, and their addresses change both while the daemons are stopped and while they run. The
 * daemons must find each other on their own.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { ReachabilityCheck } from '../harness/reachability.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

const hostTest = testRequiring('namespaces').serial

const LISTEN_ON_ALL = { listenAddress: '0.0.0.0:2377' }

/**
 * Replaces a host's global addresses with `address`. If it is undefined, only the link-local
 * address remains.
 */
function renumber(hosts: TestHosts, index: number, address: string | undefined): void {
  hosts.run(index, 'ip', 'addr', 'flush', 'dev', 'eth0', 'scope', 'global')
  if (address === undefined) return
  const flags = address.includes(':') ? ['nodad'] : []
  hosts.run(index, 'ip', 'addr', 'add', address, 'dev', 'eth0', ...flags)
}

/**
 * Starts the daemons and initialises a swarm on the first. The others discover the swarm using only
 * the join token.
 */
async function formByDiscovery(swarm: HostSwarm): Promise<void> {
  await swarm.start()
  const [first, ...others] = swarm.daemons
  if (first === undefined) throw new Error('no daemon')
  await skeinOk(first, 'swarm', 'init')
  const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'manager')
  for (const other of others) await skeinOk(other, 'swarm', 'join', '--token', token)
  await swarm.untilReady(first, swarm.daemons.length)
}

async function untilAddresses(
  swarm: HostSwarm,
  observer: Daemon,
  expected: readonly string[],
): Promise<void> {
  await until(`all nodes to be at ${expected.join(', ')}`, async () => {
    const nodes = await swarm.nodes(observer)
    const isReady = nodes.every(({ Status }) => Status.State === 'ready')
    const reported = nodes.map(({ Status }) => Status.Addr).toSorted()
    return isReady && reported.join() === [...expected].toSorted().join()
  })
}

testRequiring('namespaces', 'nftables').serial(
  'nodes discover a swarm by its token and reconnect after their addresses change',
  async (t) => {
    using hosts = new TestHosts('skt-f', '10.78.6', 3)
    await using swarm = new HostSwarm(hosts, 3, [LISTEN_ON_ALL, LISTEN_ON_ALL, LISTEN_ON_ALL])
    await formByDiscovery(swarm)
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.loadImage()
    const reachability = await ReachabilityCheck.create(swarm, hosts.names)
    await reachability.untilReached()

    const renumberedAt = performance.now()
    renumber(hosts, 0, '10.78.6.9/24')
    await untilAddresses(swarm, second, ['10.78.6.9', '10.78.6.2', '10.78.6.3'])
    const reportedMs = Math.round(performance.now() - renumberedAt)
    t.log(`new address reported after ${reportedMs} ms`, await reachability.untilReached())
    t.regex(await skeinOk(first, 'swarm', 'join-token', 'worker'), / 10\.78\.6\.9:2377$/m)

    for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
    const moved = ['10.79.1.1', '10.79.1.2', '10.79.1.3']
    for (const [index, address] of moved.entries()) renumber(hosts, index, `${address}/24`)
    const startedAt = performance.now()
    await swarm.start()
    await swarm.leader()
    t.log(
      `leader elected ${(performance.now() - startedAt).toFixed(0)} ms after the daemons started`,
    )
    await untilAddresses(swarm, second, moved)
  },
)

hostTest('a swarm works with IPv6-only nodes, even with only link-local addresses', async (t) => {
  using hosts = new TestHosts('skt-f', '10.78.7', 3)
  await using swarm = new HostSwarm(hosts, 3, [LISTEN_ON_ALL, LISTEN_ON_ALL, LISTEN_ON_ALL])
  const [, secondAddress = '', thirdAddress = ''] = hosts.addresses6
  renumber(hosts, 1, `${secondAddress}/64`)
  renumber(hosts, 2, `${thirdAddress}/64`)
  await formByDiscovery(swarm)
  const first = swarm.node(0)
  await untilAddresses(swarm, first, [hosts.addresses[0] ?? '', secondAddress, thirdAddress])

  const { stderr } = await skein(first, 'node', 'reach', 'n2', `[${thirdAddress}]:2377`)
  t.regex(stderr, /the peer there is node/)
  t.regex(
    await skeinOk(first, 'node', 'reach', 'n2', `[${secondAddress}]`),
    /^Node n2 is reachable at/,
  )
  for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
  for (const index of [0, 1, 2]) renumber(hosts, index, undefined)
  await swarm.start()
  await swarm.leader()
})

hostTest(
  'with discovery off, nodes are found through `node reach` and seed addresses (long)',
  async (t) => {
    using hosts = new TestHosts('skt-f', '10.78.8', 2)
    const firstEnv: Record<string, string> = { SKEIN_DISCOVERY: 'off' }
    const secondEnv = { ...firstEnv }
    await using swarm = new HostSwarm(hosts, 2, [
      { ...LISTEN_ON_ALL, env: firstEnv },
      { ...LISTEN_ON_ALL, env: secondEnv },
    ])
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await skeinOk(first, 'swarm', 'init')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'manager')
    const rejected = await skein(second, 'swarm', 'join', '--token', token)
    t.regex(rejected.stderr, /a manager address is required because .*--discovery off/)
    await skeinOk(second, 'swarm', 'join', '--token', token, hosts.addresses[0] ?? '')

    const restart = async (network: string): Promise<void> => {
      for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
      for (const index of [0, 1]) renumber(hosts, index, `${network}.${index + 1}/24`)
      await swarm.start()
    }
    await restart('10.79.2')
    t.regex(await skeinOk(second, 'node', 'reach', 'n1', '10.79.2.1'), /^Node n1 is reachable at/)
    await untilAddresses(swarm, first, ['10.79.2.1', '10.79.2.2'])

    for (const env of [firstEnv, secondEnv]) env['SKEIN_SEED'] = '192.0.2.9:1,10.79.3.1'
    secondEnv['SKEIN_ADVERTISE_ADDR'] = '203.0.113.9'
    await restart('10.79.3')
    await untilAddresses(swarm, first, ['10.79.3.1', '203.0.113.9'])
  },
)
