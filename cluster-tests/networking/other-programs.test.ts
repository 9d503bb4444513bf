/** Changes the kernel's state as other programs do, and checks that the daemons repair it. */
import { api, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { echoHosts, startEchoServers, untilAllEcho } from '../harness/echo-swarm.ts'
import { HostSwarm, type TestHosts } from '../harness/hosts.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

const CHANGES = [
  'nft flush ruleset',
  'nft flush chain ip $(nft list tables ip | grep -o "skein_.*_policy") sk_incoming',
  'for priority in 5 6 15 16; do while ip rule delete priority $priority; do :; done; done',
  'ip route flush table all protocol 83',
  'sysctl -w net.ipv4.conf.$TUNNEL.rp_filter=1',
  'sysctl -w net.ipv4.ip_forward=0',
  'ip link set $TUNNEL address 02:00:00:00:00:01',
  'ip link set $TUNNEL down',
  'ip link set $(ip -br link | grep -o "^skv[0-9a-z]\\{12\\}") nomaster',
  'ip link delete sk${TUNNEL#sv}',
]

function shell(hosts: TestHosts, script: string): string {
  const tunnel = 'TUNNEL=$(ip -br link | grep -o "^sv[0-9a-z]*")'
  return hosts.run(0, 'sh', '-c', `${tunnel}; ${script}`)
}

/** Describes the first host's state, without anything that depends on the order of creation. */
function snapshot(hosts: TestHosts): string {
  const settings = 'sysctl net.ipv4.ip_forward net.ipv4.conf.$TUNNEL.rp_filter'
  const routing = 'ip rule; ip -4 route show table all dev $TUNNEL; ip -br link show $TUNNEL'
  return shell(hosts, `{ nft -s -t list ruleset; ${routing}; ${settings}; } | sort`)
}

kernelTest('changes by other programs are repaired when the kernel announces them', async (t) => {
  using hosts = echoHosts('sktop')
  shell(hosts, 'sysctl -w net.ipv4.ip_forward=0')
  await using swarm = new HostSwarm(hosts, 2)
  const connections = Object.values(await startEchoServers(hosts, swarm))
  t.notRegex(snapshot(hosts), /^\t(?:chain|set|map|counter) (?!sk_|routed )/m, 'no plain names')
  t.notRegex(shell(hosts, 'ip -d rule'), /proto (?!kernel)/, 'networkd would delete these')
  const repairs = (): number => swarm.node(0).log().split('kernel state repaired').length
  // From then on, single repairs are no longer logged. The last changes can reach that point.
  const isConflict = (): boolean => swarm.node(0).log().includes('keeps undoing repairs')
  const before = snapshot(hosts)
  for (const change of CHANGES) {
    const count = repairs()
    shell(hosts, change)
    // The periodic check would restore the state too, but without this message.
    await until(`a repair after: ${change}`, () =>
      Promise.resolve(repairs() > count || isConflict()),
    )
    await until(`the state to return after: ${change}`, () =>
      Promise.resolve(snapshot(hosts) === before),
    )
    await untilAllEcho(connections)
  }
  await until('a conflict to be reported', async () => {
    shell(hosts, 'nft flush ruleset')
    const { Warnings } = (await api(swarm.node(0).socket, 'GET', '/info')) as { Warnings: string[] }
    return Warnings.some((warning) => warning.includes('another program keeps changing'))
  })
})
