/** Tests that a task with raw sockets cannot spoof other tasks. Runs in temporary namespaces. */
import { at } from '../../../base/assert.ts'
import { kernelTest } from '../../netlink/testing/sandbox.ts'
import { arpFrame, sendFrame, solicitationFrame, udpFrame } from '../../testing/raw-frames.ts'
import { toIpv6Address } from '../../../store/ipv6.ts'
import { kernelNames, bridgeMac, taskMac, vethName } from '../../../host/kernel-names.ts'
import { Overlay, type OverlayTask } from '../testing/overlay.ts'

const PORT = 9_999

function macOf(task: OverlayTask): string {
  return taskMac(`${task.address}/24`)
}

kernelTest('a task can only send from its own MAC and IP addresses', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 1)
  const node = at(overlay.nodes, 0)
  overlay.network('front', '10.96.0.0/24', { EnableIPv6: true })
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  const [spoofer, victim, server] = [
    await overlay.task('spoofer', node, ['front']),
    await overlay.task('victim', node, ['front']),
    await overlay.task('server', node, ['front']),
  ]
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  const { bridge, table } = kernelNames(node.id)
  const toMac = bridgeMac(node.id)
  const { gateway, ipv6Prefix = '' } = overlay.desired(node)
  overlay.run(
    server.netns,
    `nft 'table ip seen { chain input { type filter hook input priority 0;
       udp dport ${PORT} counter; }; }'`,
  )
  const receivedPackets = (): number => {
    const text = overlay.run(server.netns, 'nft list table ip seen')
    return Number(/counter packets (\d+)/.exec(text)?.[1])
  }
  const send = (fromMac: string, from: string): void => {
    sendFrame(spoofer.netns, udpFrame({ fromMac, toMac, from, to: server.address }, PORT))
  }
  const unassigned = node.subnet.replace('0/24', '77')
  const neighbourEntries = (address: string): string =>
    overlay.run(node.netns, `ip neigh show ${address} dev ${bridge}`)
  const portOf = (task: OverlayTask): string =>
    overlay.run(node.netns, `bridge fdb show br ${bridge} | grep ${macOf(task)}`)
  const sendForgeries = (): void => {
    send(macOf(victim), victim.address)
    send(macOf(spoofer), victim.address)
    send(macOf(victim), spoofer.address)
    for (const from of [unassigned, victim.address]) {
      const addresses = { fromMac: macOf(spoofer), toMac, from, to: gateway }
      sendFrame(spoofer.netns, arpFrame(addresses, macOf(spoofer)))
      sendFrame(spoofer.netns, arpFrame({ ...addresses, fromMac: macOf(victim) }, macOf(victim)))
      const addresses6 = {
        ...addresses,
        from: toIpv6Address(ipv6Prefix, from),
        to: toIpv6Address(ipv6Prefix, gateway),
      }
      sendFrame(spoofer.netns, solicitationFrame(addresses6, macOf(spoofer)))
    }
    // The legitimate packet goes last. Once it arrives, all earlier ones have been processed.
    send(macOf(spoofer), spoofer.address)
  }

  const before = [victim.address, toIpv6Address(ipv6Prefix, victim.address)].map(neighbourEntries)
  sendForgeries()
  t.is(receivedPackets(), 1, 'only the packet with the real source address arrives')
  t.is(neighbourEntries(unassigned), '')
  t.is(neighbourEntries(toIpv6Address(ipv6Prefix, unassigned)), '')
  t.deepEqual(
    [victim.address, toIpv6Address(ipv6Prefix, victim.address)].map(neighbourEntries),
    before,
  )
  t.true(portOf(victim).includes(vethName(victim.id)), "the MAC address stays on the victim's port")
  await overlay.serve(victim.netns, 'victim')
  t.is(overlay.request(server.netns, victim.address), `victim ${server.address}`)

  // Repeat without the guard, to prove that the forged frames would otherwise get through.
  overlay.run(node.netns, `nft delete table bridge ${table}`)
  sendForgeries()
  t.true(receivedPackets() > 2, 'spoofed packets arrive without the guard')
  t.not(neighbourEntries(unassigned), '')
  t.not(neighbourEntries(toIpv6Address(ipv6Prefix, unassigned)), '')
  t.true(portOf(victim).includes(vethName(victim.id)), 'ports still do not learn addresses')
  node.plane.forget()
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  const received = receivedPackets()
  sendForgeries()
  t.is(receivedPackets(), received + 1, 'the guard is restored')
})
