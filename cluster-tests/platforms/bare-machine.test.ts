/** The single executable on a Debian 13 that has only systemd and sshd. */
import { installBareMachine } from './bare-machine.ts'
import { DebianGuest } from './debian/debian-guest.ts'
import { debianTest } from './debian/debian-test.ts'
import { GuestNetwork } from './debian/network.ts'

debianTest('one file installs a bare machine that has no package repository', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml', isBare: true })
  await installBareMachine(t, guest)
})
