/**
 * Tests encrypted networks against this machine's kernel by counting the packets that cross the
 * switch between the nodes. Mesh traffic bypasses the switch in this setup, so it must see no
 * packets from encrypted networks.
 */
import { basename, dirname } from 'node:path'
import { at } from '../../base/assert.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { CLIENT_ADDRESS, Overlay } from './testing/overlay.ts'
import { isSilentCheck } from './testing/silent-check.ts'

/** Larger than any buffer along the path. */
const LARGE_BYTES = 20_000_000

kernelTest(
  'tasks on encrypted networks reach other nodes only through the mesh',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 2)
    const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    overlay.network('secure', '10.96.0.0/24', { Options: { encrypted: '' }, EnableIPv6: true })
    overlay.network('open', '10.97.0.0/24')
    overlay.service('web', { secure: '10.96.0.2' })
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    const s1 = await overlay.task('s1', n1, ['secure'])
    const o1 = await overlay.task('o1', n1, ['open'])
    const s2 = await overlay.task('s2', n2, ['secure'])
    const m2 = await overlay.task('m2', n2, ['secure', 'open'])
    const o2 = await overlay.task('o2', n2, ['open'])
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    for (const task of [s1, o1, s2, m2, o2]) await overlay.serve(task.netns, task.id)
    await overlay.serve(n1.netns, 'n1', 2222)
    sandbox.run(`nft -f - <<N
table bridge wire {
  counter tunnel { }
  chain c { type filter hook forward priority 0; udp dport 4789 counter name tunnel; }
}
N`)
    const countSwitchPackets = (): number => {
      const text = sandbox.run('nft reset counter bridge wire tunnel')
      return Number(/packets (\d+)/.exec(text)?.[1])
    }
    t.is(await overlay.requestAsync(o1.netns, o2.address), `o2 ${o1.address}`)
    t.true(countSwitchPackets() > 0, 'unencrypted overlay traffic crosses the switch')

    const prefix = overlay.desired(n1).ipv6Prefix ?? ''
    const toIpv6 = (address: string): string => toIpv6Address(prefix, address)
    t.is(await overlay.requestAsync(s1.netns, s2.address), `s2 ${s1.address}`)
    t.is(await overlay.requestAsync(s2.netns, s1.address), `s1 ${s2.address}`)
    t.is(await overlay.requestAsync(s1.netns, toIpv6(s2.address)), `s2 ${toIpv6(s1.address)}`)
    t.is(
      await overlay.requestAsync(o1.netns, m2.address),
      `m2 ${o1.address}`,
      'an unencrypted network reaches the task too',
    )
    t.is(await overlay.requestAsync(m2.netns, o1.address), `o1 ${m2.address}`)
    t.is(
      await overlay.requestAsync(n1.netns, s2.address),
      's2 10.32.1.1',
      'the node itself reaches the task',
    )
    t.is(await overlay.requestAsync(o1.netns, s2.address), 'refused')
    t.is(countSwitchPackets(), 0)

    const dnat = (...rules: readonly string[]): string =>
      `nft 'table ip balancer { chain pre { type nat hook prerouting priority dstnat; ${rules.join('; ')}; }; }'`
    overlay.run(
      n1.netns,
      dnat(
        `ip daddr 10.96.0.2 tcp dport 80 dnat to ${s2.address}`,
        `ip daddr 192.168.50.1 tcp dport 8080 dnat to ${s2.address}:80`,
      ),
    )
    t.is(await overlay.requestAsync(s1.netns, '10.96.0.2'), `s2 ${s1.address}`)
    t.is(await overlay.requestAsync(overlay.client, '192.168.50.1', 8080), `s2 ${CLIENT_ADDRESS}`)
    const [directory, file] = [dirname(process.execPath), basename(process.execPath)]
    overlay.serveFiles(s2.netns, directory, 99)
    const url = `http://${s2.address}:99/${file}`
    const fetch = `busybox wget -qO- ${url} | head -c ${LARGE_BYTES} | wc -c`
    t.is(await overlay.runAsync(s1.netns, fetch), `${LARGE_BYTES}\n`)
    t.is(countSwitchPackets(), 0)
  },
)

kernelTest('an encrypted network never sends or accepts clear text', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 2)
  const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
  overlay.network('secure', '10.96.0.0/24', { Options: { encrypted: 'true' } })
  await overlay.apply()
  const s1 = await overlay.task('s1', n1, ['secure'])
  const s2 = await overlay.task('s2', n2, ['secure'])
  await overlay.apply()
  await overlay.serve(s2.netns, s2.id)
  t.is(await overlay.requestAsync(s1.netns, s2.address), `s2 ${s1.address}`)
  const { vxlan, table } = kernelNames(n1.id)
  const addCounter = (netns: string, rule: string): string =>
    overlay.run(netns, `nft 'table ip seen { chain c { ${rule} counter; }; }'`)
  addCounter(n1.netns, 'type filter hook output priority 0; udp dport 4789')
  const sentPackets = (): string =>
    /packets (\d+)/.exec(overlay.run(n1.netns, 'nft list table ip seen'))?.[1] ?? ''

  // Simulate a node that has not learned the route to the other task yet.
  overlay.run(
    n1.netns,
    `ip route del ${s2.address}; ip rule del from ${s1.address}
     ip route add ${s2.address} via 10.32.2.0 dev ${vxlan} onlink`,
  )
  t.is(await overlay.requestAsync(s1.netns, s2.address), 'lost')
  t.is(sentPackets(), '0')
  // Simulate a node that does not support encrypted networks.
  overlay.run(n1.netns, `nft flush chain ip ${table} sk_tunnel`)
  t.is(await overlay.requestAsync(s1.netns, s2.address), 'lost')
  t.not(sentPackets(), '0')

  n1.plane.forget()
  overlay.run(n1.netns, `ip route del ${s2.address}`)
  t.deepEqual((await n1.plane.apply(overlay.desired(n1))).problems, [])
  t.is(
    await overlay.requestAsync(s1.netns, s2.address),
    `s2 ${s1.address}`,
    'external changes are repaired',
  )
  const check = (): Promise<unknown> => {
    n1.plane.forget()
    return n1.plane.apply(overlay.desired(n1))
  }
  t.true(await isSilentCheck(sandbox.native, n1.netns, check), 'a full check changes nothing')
  t.deepEqual(await n1.plane.remove(), [])
  t.is(overlay.run(n1.netns, 'ip -o link | grep -cE ": (ske|sv)" || true'), '0\n')
  t.is(overlay.run(n1.netns, 'ip rule | grep -c 10.32 || true'), '0\n')
})
