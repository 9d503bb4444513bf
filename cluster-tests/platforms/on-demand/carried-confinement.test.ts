/** The carried programs have other paths than the host's, by which AppArmor and SELinux go. */
import type { ExecutionContext } from 'ava'
import { installBareMachine } from '../bare-machine.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'
import { SELINUX_OPTIONS, enforceSelinux } from '../debian/selinux.ts'

const CHECKS = `/mnt/host${import.meta.dirname}/../checks`

/** Removes the programs and the repository, but keeps the host's policy. */
async function installWithoutPrograms(t: ExecutionContext, guest: DebianGuest): Promise<void> {
  await guest.run(`ip route delete default
    rm -f /usr/{,s}bin/{crun,runc,conmon,ip,nft} /etc/apt/sources.list; hash -r`)
  await installBareMachine(t, guest)
}

debianTest('AppArmor confines the containers of the carried crun', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml' })
  await installWithoutPrograms(t, guest)
  for (const name of ['apparmor', 'apparmor-signals', 'apparmor-build', 'exec', 'pause']) {
    await t.notThrowsAsync(guest.run(`. '${CHECKS}/${name}.sh'`), name)
  }
})

debianTest('SELinux confines the containers of the carried crun', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml', ...SELINUX_OPTIONS })
  await enforceSelinux(guest)
  await installWithoutPrograms(t, guest)
  const labels = await guest.run(`getenforce
    skein exec web.1 cat /proc/self/attr/current
    cat "$(dirname "$(grep -lx conmon /proc/*/comm 2>/dev/null | head -n 1)")/attr/current"`)
  t.regex(labels, /^Enforcing\n.*:container_t:s0:c\d+,c\d+.*:skein_t:/s)
  t.log(await guest.run('dmesg | grep "avc: *denied" || echo no denials'))
})
