/**
 * Tests encrypted networks over kernel WireGuard. The cases share one fixture and run in this
 * order.
 */
import assert from 'node:assert/strict'
import { at } from '../../src/base/assert.ts'
import { kernelNames, nodeMac } from '../../src/host/kernel-names.ts'
import type { Native } from '../../src/host/addon.ts'
import { CLIENT_ADDRESS, type OverlayTask } from '../../src/network/plane/testing/overlay.ts'
import { isSilentCheck } from '../../src/network/plane/testing/silent-check.ts'
import { innerVxlanId } from '../../src/network/wireguard/layout.ts'
import { wireguardTable } from '../../src/network/wireguard/rules.ts'
import { toIpv6Address } from '../../src/store/ipv6.ts'
import { shInNamespace, type Case } from '../ipvs/case.ts'
import { WireguardFixture } from './fixture.ts'

/** Two tasks, one on each node. */
interface Pair {
  readonly native: Native
  readonly fixture: WireguardFixture
  readonly local: OverlayTask
  readonly remote: OverlayTask
}

let pair: Promise<Pair> | undefined

async function createPair(native: Native): Promise<Pair> {
  const fixture = await WireguardFixture.create(native)
  const { overlay } = fixture
  overlay.network('safe', '10.96.0.0/24', { Options: { encrypted: '' }, EnableIPv6: true })
  for (const node of overlay.nodes) await fixture.start(node)
  const local = await overlay.task('near', at(overlay.nodes, 0), ['safe'])
  const remote = await overlay.task('far', at(overlay.nodes, 1), ['safe'])
  for (const node of overlay.nodes) assert.deepEqual(await fixture.apply(node), [])
  await overlay.serve(remote.netns, 'far')
  overlay.serveFiles(remote.netns, '/bin', 99)
  await fixture.untilRoutedBy('inWireguard')
  return { native, fixture, local, remote }
}

function withPair(title: string, run: (pair: Pair) => Promise<void>): Case {
  return { title, run: async ({ native }) => run(await (pair ??= createPair(native))) }
}

/** Returns the arguments for a command that downloads two megabytes and verifies them. */
function downloadCommand({ local, remote }: Pair): readonly [netns: string, command: string] {
  return [local.netns, `curl -sf -m 120 http://${remote.address}:99/busybox | cmp - /bin/busybox`]
}

export const WIREGUARD_CASES: readonly Case[] = [
  withPair('packets are carried entirely by the kernel, and none in plaintext', async (tasks) => {
    const { fixture, local, remote } = tasks
    const plaintext = fixture.counter(fixture.wire, 'bridge forward', 'udp dport != 4790')
    const fragments = fixture.counter(fixture.wire, 'bridge forward', 'ip frag-off & 0x3fff != 0')
    const encrypted = fixture.counter(fixture.wire, 'bridge forward', 'ip protocol udp')
    const prefix = fixture.overlay.desired(local.node).ipv6Prefix ?? ''
    const dnat = `type nat hook prerouting priority dstnat; tcp dport 8080 dnat to ${remote.address}:80`
    shInNamespace(local.node.netns, `nft 'table ip balancer { chain c { ${dnat}; }; }'`)
    // These commands block this process, which simulates a daemon that is down.
    for (const [netns, host, expectedSource] of [
      [local.netns, remote.address, local.address],
      [local.netns, `[${toIpv6Address(prefix, remote.address)}]`, ':a20:102'],
      [fixture.overlay.client, `${local.node.address}:8080`, CLIENT_ADDRESS],
    ] as const) {
      const response = shInNamespace(netns, `curl -sfg -m 120 'http://${host}/cgi-bin/who'`)
      assert.ok(response.includes(expectedSource), response)
    }
    shInNamespace(...downloadCommand(tasks))
    assert.deepEqual([plaintext(), fragments()], [0, 0])
    assert.ok(encrypted() > 0)
    await fixture.start(local.node)
    shInNamespace(...downloadCommand(tasks))
  }),

  withPair('a node can send only as its own tasks, and only through WireGuard', async (tasks) => {
    const { fixture, local, remote } = tasks
    const { node } = local
    const received = fixture.counter(remote.netns, 'inet prerouting', 'icmp type echo-request')
    const { inWireguard } = kernelNames(node.id)
    const ping = (from: string): string =>
      `busybox ping -c 1 -W 1 -I ${from} ${remote.address} || true`
    const setMacCommand = (id: string): string =>
      `ip link set ${inWireguard} address ${nodeMac(id)}`
    const id = innerVxlanId(fixture.overlay.desired(node))
    const spoofedAddress = '10.32.2.77'
    shInNamespace(
      fixture.overlay.client,
      `ip link add v up address ${nodeMac(node.id)} type vxlan id ${id} dstport 4789 remote ${remote.node.address}
       ip addr add ${local.address} peer ${remote.address} dev v
       ip neigh add ${remote.address} lladdr ${nodeMac(remote.node.id)} dev v`,
    )
    const sendForgedPackets = async (): Promise<void> => {
      shInNamespace(fixture.overlay.client, ping(local.address))
      shInNamespace(
        node.netns,
        `ip addr add ${spoofedAddress} dev lo; ${ping(spoofedAddress)}; ip addr del ${spoofedAddress}/32 dev lo`,
      )
      const neighbour = `ip neigh replace 10.32.2.0 lladdr ${nodeMac(remote.node.id)} dev ${inWireguard}`
      shInNamespace(node.netns, `${setMacCommand('another')}; ${neighbour}; ${ping(node.address)}`)
      await fixture.start(node)
      shInNamespace(...downloadCommand(tasks))
    }
    await sendForgedPackets()
    assert.equal(received(), 0)
    shInNamespace(remote.node.netns, `nft delete table inet ${wireguardTable(remote.node.id).name}`)
    await sendForgedPackets()
    assert.equal(received(), 3, 'all three forged packets must arrive without the rules')
    await fixture.start(remote.node)
  }),

  withPair('traffic falls back to the mesh while WireGuard is blocked', async (tasks) => {
    const { fixture } = tasks
    const dropChain = 'chain c { type filter hook forward priority 0; udp dport 4790 drop; }'
    shInNamespace(fixture.wire, `nft 'table bridge wall { ${dropChain}; }'`)
    await fixture.untilRoutedBy('encrypted')
    await fixture.overlay.runAsync(...downloadCommand(tasks))
    shInNamespace(fixture.wire, 'nft delete table bridge wall')
    await fixture.untilRoutedBy('inWireguard')
    shInNamespace(...downloadCommand(tasks))
  }),

  withPair('a full check of a correct data plane changes nothing', async (tasks) => {
    const { node } = tasks.local
    const check = (): Promise<unknown> => {
      node.plane.forget()
      return tasks.fixture.apply(node)
    }
    assert.ok(await isSilentCheck(tasks.native, node.netns, check))
  }),

  withPair('a port conflict is reported, and a new device gets a new key', async (tasks) => {
    const { fixture, remote } = tasks
    const { id, netns, plane } = remote.node
    const before = plane.tunnels?.key
    const holder = 'ip link add holder up type vxlan id 1 dstport 4790'
    shInNamespace(netns, `ip link del ${kernelNames(id).wireguard}; ${holder}`)
    plane.forget()
    assert.match(
      (await fixture.apply(remote.node)).join(),
      /^WireGuard on UDP port 4790 cannot be set up/,
    )
    shInNamespace(netns, 'ip link del holder')
    await fixture.start(remote.node)
    assert.notEqual(plane.tunnels?.key, before)
    await fixture.untilRoutedBy('inWireguard')
    await fixture.overlay.runAsync(...downloadCommand(tasks))
  }),

  withPair(
    'removing a node removes its tunnel and all WireGuard state',
    async ({ fixture, local, remote }) => {
      const { overlay } = fixture
      const version = overlay.store.get('nodes', remote.node.id)?.meta.version ?? 0
      assert.deepEqual(await remote.node.plane.remove(), [])
      overlay.write({ type: 'remove', table: 'nodes', id: remote.node.id, version })
      await fixture.apply(local.node)
      for (const { netns } of overlay.nodes) {
        assert.doesNotMatch(shInNamespace(netns, 'ip link; nft list tables'), /sk[wx]|_wg/)
      }
    },
  ),
]
