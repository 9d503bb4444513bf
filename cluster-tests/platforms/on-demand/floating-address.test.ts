/** A floating address under systemd, with IPVS and next to the user's own keepalived. */
import { run, until } from '../../../scripts/daemon-process.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'

const [OURS, USERS] = ['10.235.0.50', '10.235.0.60']

/** It has the same router ID as Skein's address. */
const USER_CONFIGURATION = `vrrp_instance user {
  interface eth0
  virtual_router_id 41
  virtual_ipaddress {
    ${USERS}/24
  }
}`

debianTest(
  'a floating address is served by IPVS, and survives a restart of the unit',
  async (t) => {
    using network = await GuestNetwork.create()
    await using guest = await DebianGuest.start(network, {
      kernel: 'stock',
      packages: ['keepalived'],
    })
    const untilAnswers = (target: string): Promise<boolean> => {
      const curl = ['curl', '-fsS', '--noproxy', '*', '--max-time', '5', `http://${target}/`]
      return until(
        target,
        async () => (await run('env', [...network.inside, ...curl])).code === 0,
        120_000,
      )
    }
    await guest.run(`echo '${USER_CONFIGURATION}' >/etc/keepalived/keepalived.conf
    systemctl restart keepalived`)
    await guest.installSkein()
    await guest.run(`until ip address | grep -F ${USERS}; do sleep 1; done
    api /swarm/init -d '{}'
    skein node update --label-add skein.floating-ip=${OURS}/24 ${guest.name}
    skein service create --name web -p 8080:80 -p ${OURS}:8081:80 hello:1`)
    for (const target of [`${OURS}:8080`, `${OURS}:8081`, `${USERS}:8080`])
      await untilAnswers(target)
    t.regex(await guest.run('api /info | jq -c .DriverStatus'), /"Balancer","ipvs"/)
    t.is(await guest.run('api /info | jq -j .Swarm.NodeAddr'), guest.address)

    const cgroup = 'cat /proc/$(cat /run/skein/floating/*/vrrp.pid)/cgroup'
    const before = await guest.run(cgroup)
    t.regex(before, /skein\.slice\/run-.*\.scope/)
    await guest.run('systemctl restart skein')
    await untilAnswers(`${OURS}:8081`)
    t.is(await guest.run(cgroup), before)
    t.log(await guest.run('journalctl -o cat -t Keepalived -t Keepalived_vrrp | tail -n 40'))

    const left = await guest.run('skein swarm leave --force; ip address')
    t.deepEqual([left.includes(OURS), left.includes(USERS)], [false, true])
  },
)
