/** Skein's main job on three Debian 13 machines with stock kernels. */
import { BALANCED, CREATE_SERVICE, measure } from '../balanced-service.ts'
import { restartNetworkd, untilServed } from '../balanced-service.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'

debianTest(
  'IPVS balances on every node, through a networkd restart and the leader’s reboot',
  async (t) => {
    using network = await GuestNetwork.create()
    await using cleanup = new AsyncDisposableStack()
    const start = async (): Promise<DebianGuest> => {
      const guest = cleanup.use(await DebianGuest.start(network, { kernel: 'stock' }))
      await guest.installSkein()
      return guest
    }
    const guests = await Promise.all([start(), start(), start()])
    const [first, ...others] = guests
    const expectBalanced = async (when: string, nodes: readonly DebianGuest[]): Promise<void> => {
      for (const guest of nodes)
        t.deepEqual(await measure(network, guest), BALANCED, `${guest.name} ${when}`)
      t.log(`${Math.round(process.uptime())} s: balanced ${when}`)
    }
    const expectRecovery = async (when: string, nodes: readonly DebianGuest[]): Promise<void> => {
      for (const guest of nodes) await untilServed(network, guest)
      await expectBalanced(when, nodes)
    }

    await first.run('skein swarm init --offline')
    const token = await first.run('skein swarm join-token --quiet manager')
    for (const guest of others) {
      await guest.run(`skein swarm join --token ${token.trim()} ${first.address}:2377`)
    }
    await first.run(CREATE_SERVICE)
    await expectRecovery('at first', guests)

    await Promise.all(guests.map((guest) => restartNetworkd(guest)))
    await expectBalanced('after the restart of networkd', guests)

    const leaderName = await first.run(
      `api /nodes | jq -j '.[] | select(.ManagerStatus.Leader) | .Description.Hostname'`,
    )
    const leader = guests.find(({ name }) => name === leaderName)
    if (leader === undefined) return t.fail(`unknown leader: ${leaderName}`)
    await leader.powerOff()
    await expectRecovery(
      'without the leader',
      guests.filter((guest) => guest !== leader),
    )
    await leader.powerOn()
    await expectRecovery('after the leader’s reboot', guests)
    t.log(await leader.run('skein node ls; skein service ps web; uname -r'))
    return t.regex(await leader.run('skein status || true'), /3\/3 ready/)
  },
)
