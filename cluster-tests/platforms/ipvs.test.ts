/** One whole daemon on Debian 13's stock kernel. */
import { BALANCED, CREATE_SERVICE, measure, untilServed } from './balanced-service.ts'
import { DebianGuest } from './debian/debian-guest.ts'
import { debianTest } from './debian/debian-test.ts'
import { GuestNetwork } from './debian/network.ts'

debianTest('a daemon balances a published port over three replicas with IPVS', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'stock' })
  await guest.installSkein()
  await guest.run(`api /swarm/init -d '{}'; ${CREATE_SERVICE}`)
  await untilServed(network, guest)
  t.deepEqual(await measure(network, guest), BALANCED)
  t.regex(await guest.run('api /info | jq -c .DriverStatus'), /"Balancer","ipvs"/)
})
