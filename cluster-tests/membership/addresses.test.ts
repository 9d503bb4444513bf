/**
 * An address is news, not identity: hosts as network namespaces on one link, whose addresses change
 * while their daemons are off and while they run. No daemon is told where another one is.
 */
import { needing } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { ReachabilityCheck } from '../harness/reachability.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

const hostTest = needing('namespaces').serial

const EVERYWHERE = { listenAddress: '0.0.0.0:2377' }

/** Takes all addresses of a host and gives it another one; `undefined`: of its link alone. */
function renumber(hosts: TestHosts, index: number, address: string | undefined): void {
  hosts.run(index, 'ip', 'addr', 'flush', 'dev', 'eth0', 'scope', 'global')
  if (address === undefined) return
  const once = address.includes(':') ? ['nodad'] : []
  hosts.run(index, 'ip', 'addr', 'add', address, 'dev', 'eth0', ...once)
}

/** Daemons that run; the first one founded a swarm, and the others found it by its token. */
async function found(swarm: HostSwarm): Promise<void> {
  await swarm.start()
  const [first, ...others] = swarm.daemons
  if (first === undefined) throw new Error('no daemon')
  await skeinOk(first, 'swarm', 'init')
  const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'manager')
  for (const other of others) await skeinOk(other, 'swarm', 'join', '--token', token)
  await swarm.untilReady(first, swarm.daemons.length)
}

async function untilTold(swarm: HostSwarm, by: Daemon, wanted: readonly string[]): Promise<void> {
  await until(`all nodes to be at ${wanted.join(', ')}`, async () => {
    const nodes = await swarm.nodes(by)
    const isReady = nodes.every(({ Status }) => Status.State === 'ready')
    const told = nodes.map(({ Status }) => Status.Addr).toSorted()
    return isReady && told.join() === [...wanted].toSorted().join()
  })
}

needing('namespaces', 'nftables').serial(
  'a swarm is found by its token, and its nodes and containers at new addresses',
  async (t) => {
    using hosts = new TestHosts('skt-f', '10.78.6', 3)
    await using swarm = new HostSwarm(hosts, 3, [EVERYWHERE, EVERYWHERE, EVERYWHERE])
    await found(swarm)
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.loadImage()
    const everywhere = await ReachabilityCheck.create(swarm, hosts.names)
    await everywhere.untilReached()

    const renewedAt = performance.now()
    renumber(hosts, 0, '10.78.6.9/24')
    await untilTold(swarm, second, ['10.78.6.9', '10.78.6.2', '10.78.6.3'])
    const toldMs = Math.round(performance.now() - renewedAt)
    t.log(`a new lease: told after ${toldMs} ms`, await everywhere.untilReached())
    t.regex(await skeinOk(first, 'swarm', 'join-token', 'worker'), / 10\.78\.6\.9:2377$/m)

    for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
    const moved = ['10.79.1.1', '10.79.1.2', '10.79.1.3']
    for (const [index, address] of moved.entries()) renumber(hosts, index, `${address}/24`)
    const startedAt = performance.now()
    await swarm.start()
    await swarm.leader()
    t.log(`a leader ${(performance.now() - startedAt).toFixed(0)} ms after the daemons began`)
    await untilTold(swarm, second, moved)
  },
)

hostTest('IPv6 alone is enough, also that of the link, and for some of the nodes', async (t) => {
  using hosts = new TestHosts('skt-f', '10.78.7', 3)
  await using swarm = new HostSwarm(hosts, 3, [EVERYWHERE, EVERYWHERE, EVERYWHERE])
  const [, six = '', third = ''] = hosts.addresses6
  renumber(hosts, 1, `${six}/64`)
  renumber(hosts, 2, `${third}/64`)
  await found(swarm)
  const first = swarm.node(0)
  await untilTold(swarm, first, [hosts.addresses[0] ?? '', six, third])

  const { stderr } = await skein(first, 'node', 'reach', 'n2', `[${third}]:2377`)
  t.regex(stderr, /the peer there is node/)
  t.regex(await skeinOk(first, 'node', 'reach', 'n2', `[${six}]`), /^Node n2 is reachable at/)
  for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
  for (const index of [0, 1, 2]) renumber(hosts, index, undefined)
  await swarm.start()
  await swarm.leader()
})

hostTest('without calls on the link, people and seeds say where a node is', async (t) => {
  using hosts = new TestHosts('skt-f', '10.78.8', 2)
  const firstEnv: Record<string, string> = { SKEIN_DISCOVERY: 'off' }
  const secondEnv = { ...firstEnv }
  await using swarm = new HostSwarm(hosts, 2, [
    { ...EVERYWHERE, env: firstEnv },
    { ...EVERYWHERE, env: secondEnv },
  ])
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await skeinOk(first, 'swarm', 'init')
  const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'manager')
  const refused = await skein(second, 'swarm', 'join', '--token', token)
  t.regex(refused.stderr, /needs the address of a manager: .*--discovery off/)
  await skeinOk(second, 'swarm', 'join', '--token', token, hosts.addresses[0] ?? '')

  const restart = async (network: string): Promise<void> => {
    for (const daemon of swarm.daemons) await daemon.kill('SIGTERM')
    for (const index of [0, 1]) renumber(hosts, index, `${network}.${index + 1}/24`)
    await swarm.start()
  }
  await restart('10.79.2')
  t.regex(await skeinOk(second, 'node', 'reach', 'n1', '10.79.2.1'), /^Node n1 is reachable at/)
  await untilTold(swarm, first, ['10.79.2.1', '10.79.2.2'])

  for (const env of [firstEnv, secondEnv]) env['SKEIN_SEED'] = '192.0.2.9:1,10.79.3.1'
  secondEnv['SKEIN_ADVERTISE_ADDR'] = '203.0.113.9'
  await restart('10.79.3')
  await untilTold(swarm, first, ['10.79.3.1', '203.0.113.9'])
})
