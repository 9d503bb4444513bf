/** Upgrades nodes from 0.3.0, whose nftables names and routing rules differ, and rolls them back. */
import { until } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { echo, echoHosts, echoes, startEchoServers, untilAllEcho } from '../harness/echo-swarm.ts'
import { HostSwarm, type TestHosts } from '../harness/hosts.ts'
import { connect, type Connection } from '../harness/policy-swarm.ts'
import { earlierRelease } from '../harness/releases.ts'

const release = earlierRelease('0.3.0')
const upgradeTest = testUnless('need' in release ? release : firstMissing('namespaces', 'nftables'))

/** Returns the nftables objects without the prefix, and the routing rules that networkd deletes. */
function outdatedObjects(hosts: TestHosts, host: number): string[] {
  const listing = hosts.run(host, 'sh', '-c', 'nft -t list ruleset; ip -d rule')
  return listing.match(/^\t(?:chain|set|map|counter) (?!sk_|routed )\w+|.* proto 83/gm) ?? []
}

/** Opens one connection after another until `work` is done, and returns how many failed. */
async function failuresDuring(work: Promise<unknown>, connection: Connection): Promise<number> {
  const state = { isDone: false, failures: 0 }
  const done = work.finally(() => (state.isDone = true))
  const load = async (): Promise<void> => {
    while (!state.isDone) if (!(await echoes(connection))) state.failures += 1
  }
  await Promise.all([done, load()])
  return state.failures
}

upgradeTest.serial('connections survive an upgrade from 0.3.0 and a rollback', async (t) => {
  const program = defined('command' in release ? release : undefined, 'release 0.3.0')
  using hosts = echoHosts('sktnu')
  hosts.run(0, 'sysctl', '-qw', 'net.ipv4.ip_forward=0')
  await using swarm = new HostSwarm(hosts, 2, [{ program }, { program }])
  const connections = await startEchoServers(hosts, swarm)
  const sockets = await Promise.all(Object.values(connections).map(connect))
  t.teardown(() => sockets.map((socket) => socket.destroy()))
  const assertOpen = async (text: string): Promise<void> => {
    await untilAllEcho(Object.values(connections))
    for (const socket of sockets) t.is(await echo(socket, text), text)
  }
  const upgrade = async (host: number): Promise<void> => {
    t.not(outdatedObjects(hosts, host).length, 0)
    await swarm.node(host).upgrade()
    await until('the old names to go', () =>
      Promise.resolve(outdatedObjects(hosts, host).length === 0),
    )
  }
  hosts.run(0, 'nft', 'add element ip skein_forward routed { wlan0 }')

  t.is(await failuresDuring(upgrade(0), connections.container), 0, 'new connections work too')
  await assertOpen('one upgraded')
  t.regex(hosts.run(0, 'nft', 'list set ip skein_forward routed'), /wlan0/)
  const rules = hosts.run(0, 'ip', 'rule')

  // Once both nodes are upgraded, the swarm switches to a format that 0.3.0 cannot read.
  await swarm.node(0).restart(program)
  await until('the old names to return', () =>
    Promise.resolve(!hosts.run(0, 'nft', '-t', 'list', 'ruleset').includes('chain sk_')),
  )
  await assertOpen('rolled back')
  await upgrade(0)
  await assertOpen('upgraded again')
  t.is(hosts.run(0, 'ip', 'rule'), rules)
  await upgrade(1)
  await assertOpen('both upgraded')
})
