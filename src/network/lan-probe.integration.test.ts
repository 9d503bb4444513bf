import { systemClock } from '../base/clock.ts'
import { timeoutSignal } from '../base/testing/until.ts'
import { anyHostAnswers, findLan, knownHosts } from './lan-probe.ts'
import { kernelTest, openSocketIn } from './netlink/testing/sandbox.ts'

for (const [prefix, suffix, remote] of [
  ['10.61.0.', '/24', '10.62.0.1'],
  ['fd61::', '/64 nodad', 'fd62::1'],
] as const) {
  kernelTest(`only a fresh answer from ${prefix}1 counts`, async (t, sandbox) => {
    const { run } = sandbox
    const router = await sandbox.addNetns()
    const [gateway, partner] = [`${prefix}1`, `${prefix}3`]
    run(`ip link add eth0 up type veth peer eth0 netns ${router}`)
    // Otherwise the router might or might not be listed with its link-local address too.
    run('ip link set eth0 addrgenmode none', router)
    run(`ip link set eth0 up && ip address add ${gateway}${suffix} dev eth0`, router)
    run(`ip address add ${prefix}2${suffix} dev eth0 && ip route add default via ${gateway}`)
    // Solicitations come from a link-local address. The kernel's own is tentative for up to 2 s.
    run('ip address add fe80::2/64 nodad dev eth0')
    // The partner, its floating address, a client that is offline and a static entry.
    for (const [host, mac, state] of [
      [3, 3, 'reachable'],
      [50, 3, 'reachable'],
      [7, 7, 'reachable'],
      [8, 8, 'permanent'],
    ])
      run(`ip neighbour add ${prefix}${host} lladdr 02:00:00:00:00:0${mac} nud ${state} dev eth0`)
    await using socket = await openSocketIn(sandbox)
    t.is(await findLan(socket, remote), undefined)
    const lan = (await findLan(socket, partner)) ?? t.fail('the LAN was not found')
    const hosts = await knownHosts(socket, lan, partner)
    t.deepEqual(hosts, [gateway, `${prefix}7`, `${prefix}8`])
    t.deepEqual(await knownHosts(socket, { ...lan, isBridge: true }, partner), [gateway])
    const ask = () =>
      anyHostAnswers({ socket, clock: systemClock }, { ...lan, hosts }, timeoutSignal())
    t.true(await ask())

    // The carrier stays, as it does when the cable is cut behind a media converter.
    run('ip address flush dev eth0', router)
    t.false(await ask())
    t.regex(run(`ip neighbour show ${prefix}8`), /PERMANENT/)
  })
}

for (const [partner, alias, gateway, neighbour] of [
  ['fd61::3', '10.61.0.3', '10.61.0.1', '10.61.0.7'],
  ['10.61.0.3', 'fd61::3', 'fe80::1', 'fd61::7'],
]) {
  kernelTest(`hosts of the other family count for a partner at ${partner}`, async (t, sandbox) => {
    const { run } = sandbox
    const router = await sandbox.addNetns()
    run(`ip link add eth0 up type veth peer eth0 netns ${router}`)
    run('ip link set eth0 addrgenmode none && ip link set eth0 up', router)
    run(`ip address add ${gateway}${gateway.includes(':') ? '/64 nodad' : '/24'} dev eth0`, router)
    for (const own of ['10.61.0.2/24', 'fd61::2/64 nodad', 'fe80::2/64 nodad'])
      run(`ip address add ${own} dev eth0`)
    run(`ip route add default via ${gateway} dev eth0`)
    for (const host of [partner, alias, neighbour])
      run(`ip neighbour add ${host} lladdr 02:00:00:00:00:0${host.at(-1)} nud reachable dev eth0`)
    await using socket = await openSocketIn(sandbox)
    const lan = (await findLan(socket, partner)) ?? t.fail('the LAN was not found')
    const hosts = await knownHosts(socket, lan, partner)
    t.deepEqual(hosts, [gateway, neighbour])
    t.true(await anyHostAnswers({ socket, clock: systemClock }, { ...lan, hosts }, timeoutSignal()))
  })
}

kernelTest('on a bridge, the router of an IPv6 subnet does not count', async (t, sandbox) => {
  sandbox.run('ip link add br0 up type bridge && ip address add 10.61.0.2/24 dev br0')
  for (const route of ['default via 10.61.0.1', 'default via fe80::1', 'fd62::/64 via fe80::9'])
    sandbox.run(`ip route add ${route} dev br0`)
  await using socket = await openSocketIn(sandbox)
  const lan = (await findLan(socket, '10.61.0.3')) ?? t.fail('the LAN was not found')
  t.deepEqual(await knownHosts(socket, lan, '10.61.0.3'), ['10.61.0.1', 'fe80::1'])
})
