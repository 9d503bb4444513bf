/** Checks CDI and device directories with systemd and cgroup v2, whose device rules use BPF. */
import { mkdtempDisposableSync } from 'node:fs'
import { join } from 'node:path'
import { writeStandInGpu } from '../../../src/runtime/testing/stand-in-gpu.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'
import { BUILD_FOLDER } from '../debian/skein-package.ts'

debianTest('containers get GPUs and newly plugged devices with cgroup v2', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml' })
  await guest.installSkein()
  using specs = mkdtempDisposableSync(join(BUILD_FOLDER, 'cdi-'))
  writeStandInGpu(specs.path)
  await t.notThrowsAsync(
    guest.run(`specs='${specs.path}'; . '/mnt/host${import.meta.dirname}/devices.sh'`),
  )
})
