/** Encrypted networks over the kernel's WireGuard. The cases share one scene, in this order. */
import assert from 'node:assert/strict'
import { at } from '../../src/base/assert.ts'
import { kernelNames, nodeMac } from '../../src/host/kernel-names.ts'
import type { Native } from '../../src/host/addon.ts'
import { CLIENT_ADDRESS } from '../../src/network/plane/testing/overlay.ts'
import type { OverlayTask } from '../../src/network/plane/testing/overlay.ts'
import { innerVxlanId } from '../../src/network/wireguard/layout.ts'
import { wireguardTable } from '../../src/network/wireguard/rules.ts'
import { ipv6Of } from '../../src/store/ipv6.ts'
import { within } from '../ipvs/case.ts'
import type { Case } from '../ipvs/case.ts'
import { Scene } from './scene.ts'

/** A task on each node. */
interface Pair {
  readonly scene: Scene
  readonly near: OverlayTask
  readonly far: OverlayTask
}

let pair: Promise<Pair> | undefined

async function makePair(native: Native): Promise<Pair> {
  const scene = await Scene.create(native)
  const { overlay } = scene
  overlay.network('safe', '10.96.0.0/24', { Options: { encrypted: '' }, EnableIPv6: true })
  for (const node of overlay.nodes) await scene.start(node)
  const near = await overlay.task('near', at(overlay.nodes, 0), ['safe'])
  const far = await overlay.task('far', at(overlay.nodes, 1), ['safe'])
  for (const node of overlay.nodes) assert.deepEqual(await scene.apply(node), [])
  await overlay.serve(far.netns, 'far')
  overlay.serveFiles(far.netns, '/bin', 99)
  await scene.untilBy('inWireguard')
  return { scene, near, far }
}

function withPair(title: string, run: (pair: Pair) => Promise<void>): Case {
  return { title, run: async ({ native }) => run(await (pair ??= makePair(native))) }
}

/** Fetches two megabytes, and compares them. */
function download({ near, far }: Pair): readonly [netns: string, command: string] {
  return [near.netns, `curl -sf -m 120 http://${far.address}:99/busybox | cmp - /bin/busybox`]
}

export const WIREGUARD_CASES: readonly Case[] = [
  withPair('the kernel alone carries packets, and none in clear text', async (both) => {
    const { scene, near, far } = both
    const clear = scene.counter(scene.wire, 'bridge forward', 'udp dport != 4790')
    const pieces = scene.counter(scene.wire, 'bridge forward', 'ip frag-off & 0x3fff != 0')
    const sealed = scene.counter(scene.wire, 'bridge forward', 'ip protocol udp')
    const prefix = scene.overlay.desired(near.node).ipv6Prefix ?? ''
    const dnat = `type nat hook prerouting priority dstnat; tcp dport 8080 dnat to ${far.address}:80`
    within(near.node.netns, `nft 'table ip balancer { chain c { ${dnat}; }; }'`)
    // This process stands still meanwhile, as a daemon that is away.
    for (const [netns, host, seen] of [
      [near.netns, far.address, near.address],
      [near.netns, `[${ipv6Of(prefix, far.address)}]`, ':a20:102'],
      [scene.overlay.client, `${near.node.address}:8080`, CLIENT_ADDRESS],
    ] as const) {
      const answer = within(netns, `curl -sfg -m 120 'http://${host}/cgi-bin/who'`)
      assert.ok(answer.includes(seen), answer)
    }
    within(...download(both))
    assert.deepEqual([clear(), pieces()], [0, 0])
    assert.ok(sealed() > 0)
    await scene.start(near.node)
    within(...download(both))
  }),

  withPair('a node speaks for its own tasks alone, and only through WireGuard', async (both) => {
    const { scene, near, far } = both
    const { node } = near
    const heard = scene.counter(far.netns, 'inet prerouting', 'icmp type echo-request')
    const { inWireguard } = kernelNames(node.id)
    const ping = (from: string): string =>
      `busybox ping -c 1 -W 1 -I ${from} ${far.address} || true`
    const mac = (id: string): string => `ip link set ${inWireguard} address ${nodeMac(id)}`
    const id = innerVxlanId(scene.overlay.desired(node))
    const stolen = '10.32.2.77'
    within(
      scene.overlay.client,
      `ip link add v up address ${nodeMac(node.id)} type vxlan id ${id} dstport 4789 remote ${far.node.address}
       ip addr add ${near.address} peer ${far.address} dev v
       ip neigh add ${far.address} lladdr ${nodeMac(far.node.id)} dev v`,
    )
    const forge = async (): Promise<void> => {
      within(scene.overlay.client, ping(near.address))
      within(
        node.netns,
        `ip addr add ${stolen} dev lo; ${ping(stolen)}; ip addr del ${stolen}/32 dev lo`,
      )
      const neighbour = `ip neigh replace 10.32.2.0 lladdr ${nodeMac(far.node.id)} dev ${inWireguard}`
      within(node.netns, `${mac('another')}; ${neighbour}; ${ping(node.address)}`)
      await scene.start(node)
      within(...download(both))
    }
    await forge()
    assert.equal(heard(), 0)
    within(far.node.netns, `nft delete table inet ${wireguardTable(far.node.id).name}`)
    await forge()
    assert.equal(heard(), 3, 'without the rules all three arrive')
    await scene.start(far.node)
  }),

  withPair('the mesh stands in while WireGuard does not get through', async (both) => {
    const { scene } = both
    const wall = 'chain c { type filter hook forward priority 0; udp dport 4790 drop; }'
    within(scene.wire, `nft 'table bridge wall { ${wall}; }'`)
    await scene.untilBy('encrypted')
    await scene.overlay.runAsync(...download(both))
    within(scene.wire, 'nft delete table bridge wall')
    await scene.untilBy('inWireguard')
    within(...download(both))
  }),

  withPair('a taken port is named, and a new device has a new key', async (both) => {
    const { scene, far } = both
    const { id, netns, plane } = far.node
    const before = plane.tunnels?.key
    const holder = 'ip link add holder up type vxlan id 1 dstport 4790'
    within(netns, `ip link del ${kernelNames(id).wireguard}; ${holder}`)
    plane.forget()
    assert.match(
      (await scene.apply(far.node)).join(),
      /^WireGuard on UDP port 4790 cannot be set up/,
    )
    within(netns, 'ip link del holder')
    await scene.start(far.node)
    assert.notEqual(plane.tunnels?.key, before)
    await scene.untilBy('inWireguard')
    await scene.overlay.runAsync(...download(both))
  }),

  withPair('a removed node loses its tunnel, and nothing stays', async ({ scene, near, far }) => {
    const { overlay } = scene
    const version = overlay.store.get('nodes', far.node.id)?.meta.version ?? 0
    assert.deepEqual(await far.node.plane.remove(), [])
    overlay.write({ type: 'remove', table: 'nodes', id: far.node.id, version })
    await scene.apply(near.node)
    for (const { netns } of overlay.nodes) {
      assert.doesNotMatch(within(netns, 'ip link; nft list tables'), /sk[wx]|_wg/)
    }
  }),
]
