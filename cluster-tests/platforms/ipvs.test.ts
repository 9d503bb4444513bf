/** One whole daemon on Debian 13's stock kernel. */
import { BALANCED, CREATE_SERVICE, measure, untilServed } from './balanced-service.ts'
import { DebianGuest } from './debian/debian-guest.ts'
import { debianTest } from './debian/debian-test.ts'
import { GuestNetwork } from './debian/network.ts'

/**
 * Makes modprobe destroy a network namespace just before it loads the scheduler lblc. The kernel
 * deadlocks if it is IPVS that asked for the module.
 */
const DESTROY_NAMESPACE_DURING_LOAD = `
  cat >/etc/load-lblc.sh <<'END'
set -e
ip netns add doomed
ip link add doomed up type veth peer name peer netns doomed
ip netns delete doomed
while [ -e /sys/class/net/doomed ]; do sleep 0.1; done
modprobe --ignore-install ip_vs_lblc
touch /run/loaded-lblc
END
  echo 'install ip_vs_lblc sh /etc/load-lblc.sh' >/etc/modprobe.d/lblc.conf`

debianTest('a daemon balances a published port over three replicas with IPVS', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'stock' })
  await guest.run(DESTROY_NAMESPACE_DURING_LOAD)
  await guest.installSkein()
  await guest.run('ls /run/loaded-lblc /sys/module/ip_vs_lblcr')
  await guest.run(`api /swarm/init -d '{}'; ${CREATE_SERVICE}`)
  await untilServed(network, guest)
  t.deepEqual(await measure(network, guest), BALANCED)
  t.regex(await guest.run('api /info | jq -c .DriverStatus'), /"Balancer","ipvs"/)
})
