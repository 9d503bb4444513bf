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
    run(`ip link set eth0 up && ip address add ${gateway}${suffix} dev eth0`, router)
    run(`ip address add ${prefix}2${suffix} dev eth0 && ip route add default via ${gateway}`)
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
