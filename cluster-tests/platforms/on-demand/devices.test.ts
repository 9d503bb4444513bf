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
  await using guest = await DebianGuest.start(network, { kernel: 'uml', packages: ['runc'] })
  await guest.installSkein()
  using specs = mkdtempDisposableSync(join(BUILD_FOLDER, 'cdi-'))
  writeStandInGpu(specs.path)
  await t.notThrowsAsync(
    guest.run(`specs='${specs.path}'; . '/mnt/host${import.meta.dirname}/devices.sh'`),
  )

  // A reboot empties /var/run/cdi, and also removes the GPU's files if the checkout is in /tmp.
  await guest.run(`skein rm --force plain other remapped; skein service rm nvr
    skein run --detach --name late --network none --restart always --gpus all hello:1`)
  await guest.reboot()
  await t.notThrowsAsync(
    guest.run(`has_retried() { api /containers/late/json | jq -e '.RestartCount > 1'; }
      eventually has_retried
      mkdir -p '${specs.path}' /var/run/cdi
      cp '/mnt/host${specs.path}'/* '${specs.path}'; cp '${specs.path}/nvidia.yaml' /var/run/cdi
      eventually skein exec late test -c /dev/nvidia1`),
  )
})
