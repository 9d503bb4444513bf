/**
 * Tests links that are slow, stall, or drop large packets, with real daemons on simulated hosts.
 */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { run, SKEIN, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { ReachabilityCheck } from '../harness/reachability.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

/** 32 kB per second. */
const MEGABITS = 0.256
const CONTENT_BYTES = 500_000
const PAUSE_MS = 4_000

/** Counts how often a daemon lost contact with a peer. */
function countDisconnects(daemon: Daemon): number {
  return daemon.log().split('"reachable":false').length - 1
}

testRequiring('namespaces', 'nftables').serial(
  'an image transfer at 32 kB/s does not starve heartbeats and resumes after a stall (long)',
  async (t) => {
    using hosts = new TestHosts('slow', '10.67.8', 2)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    // Distribute the base files first, so that only the new content has to be transferred.
    await skeinOk(manager, 'service', 'create', '--detach', '--mode', 'global', IMAGE)
    await swarm.untilRunning(manager, 2)
    const output = join(swarm.directory, 'image.tar')
    await makeDemoImage({ output, tag: 'app:1', content: randomBytes(CONTENT_BYTES) })
    await skeinOk(manager, 'image', 'load', '--input', output)
    hosts.limitBandwidth(MEGABITS)
    const before = {
      bytes: hosts.bytes(1, 'rx'),
      losses: countDisconnects(manager) + countDisconnects(worker),
    }
    const received = (): number => hosts.bytes(1, 'rx') - before.bytes
    const service = ['service', 'create', '--detach', '--name', 'app']
    await skeinOk(manager, ...service, '--constraint', 'node.hostname==n2', 'app:1')
    await until('half of the image to arrive', () =>
      Promise.resolve(received() > CONTENT_BYTES / 2),
    )
    t.is(
      countDisconnects(manager) + countDisconnects(worker),
      before.losses,
      'heartbeats must get through during the transfer',
    )
    hosts.run(1, 'nft', 'add table inet wall')
    hosts.run(
      1,
      'nft',
      'add chain inet wall in { type filter hook input priority 0; policy drop; }',
    )
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS))
    hosts.run(1, 'nft', 'delete table inet wall')
    await swarm.untilRunning(manager, 3, 60_000)
    t.log({
      received: received(),
      losses: countDisconnects(manager) + countDisconnects(worker) - before.losses,
    })
    t.true(received() < 1.5 * CONTENT_BYTES, `${received()} bytes`)
  },
)

testRequiring('namespaces', 'nftables').serial(
  'a node joins over a path that drops large packets, containers connect, and doctor reports it',
  async (t) => {
    using hosts = new TestHosts('slow', '10.67.9', 2)
    hosts.limitMtu(1, 1280)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 2 })
    const manager = swarm.node(0)
    const reachability = await ReachabilityCheck.create(swarm, hosts.names)
    t.log(
      `all replicas served their 20 kB pages after ${await reachability.untilReached(60_000)} ms`,
    )
    const host = ['--host', `unix://${manager.socket}`]
    const stdout = await until('doctor to report the cause', async () => {
      const result = await run(SKEIN, [...host, 'doctor', 'n2'])
      return result.code === 0 && result.stdout.includes('large overlay packets') && result.stdout
    })
    t.log(stdout)
    t.regex(stdout, /link: n2 is reachable at 10\.67\.9\.2, /)
    t.regex(stdout, /WARN {2}containers: connected to containers on n2 through the daemons/)
    t.regex(
      stdout,
      /WARN {2}packet size: the path MTU is 1280 bytes, but the interface MTU is 1500/,
    )
    t.regex(
      await skeinOk(manager, 'node', 'ls', '--links'),
      /n2 +direct +by the daemons +10\.67\.9\.2 .* 1280 /,
    )
  },
)

testRequiring('namespaces').serial(
  'a node joins over a 1 kB/s link, reports its progress and stays connected (long)',
  async (t) => {
    using hosts = new TestHosts('slow', '10.67.10', 2)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await skeinOk(first, 'swarm', 'init')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    hosts.limitBandwidth(0.008)
    const args = ['swarm', 'join', '--token', token, first.options.listenAddress]
    const command = ['--host', `unix://${second.socket}`, ...args]
    const { code, stderr } = await run(SKEIN, command, { timeoutMs: 200_000 })
    t.log(stderr, `${hosts.bytes(1, 'rx')} bytes`)
    t.is(code, 0)
    t.regex(stderr, /joining: admitted, fetching the swarm's state \(\d+ kB so far\)/)
    await swarm.untilReady(first, 2)
    t.is(countDisconnects(first) + countDisconnects(second), 0)
  },
)
