/** Runs scripts in a disposable Debian guest, for trying things out by hand. */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { DebianGuest } from './debian/debian-guest.ts'
import { KERNELS, SUITE } from './debian/hardware.ts'
import { GuestNetwork } from './debian/network.ts'

const USAGE = `Usage: node cluster-tests/platforms/run.ts [OPTION...] STEP...

Boot Debian 13 with systemd, install this checkout's package, load the image hello:1, create a
swarm, and run the steps as root. A step is the path of a Bash script, a Bash command, or one of
"reboot", "power-cut" and "install". The exit status is 0 if every step succeeded. Requires root.

  --kernel NAME       uml (default), built-uml or stock
  --suite NAME        Debian suite (default: trixie)
  --package NAME      Add a Debian package to the disk (repeatable)
  --parameter TEXT    Add a kernel parameter (repeatable)
  --bare              Leave Skein out until the step "install"
  -h, --help          Show this help
`

const { values, positionals: steps } = parseCommandLine(USAGE, {
  options: {
    kernel: { type: 'string', default: 'uml' },
    suite: { type: 'string', default: SUITE },
    package: { type: 'string', multiple: true, default: [] },
    parameter: { type: 'string', multiple: true, default: [] },
    bare: { type: 'boolean', default: false },
    help: HELP,
  },
  allowPositionals: true,
})
const kernel =
  KERNELS.find((name) => name === values.kernel) ??
  exitWithUsage(USAGE, `unknown kernel: ${values.kernel}`)

async function runStep(guest: DebianGuest, step: string): Promise<void> {
  if (step === 'reboot') return guest.reboot()
  if (step === 'power-cut') return guest.cutPower().then(() => guest.powerOn())
  if (step === 'install') {
    await guest.installSkein()
    await guest.run('skein swarm init --offline')
    return
  }
  const script = existsSync(step) ? `bash '/mnt/host${resolve(step)}'` : step
  const { status } = await guest.try(script, (text) => process.stdout.write(text))
  if (status === 0) return
  process.stdout.write(`== exit status ${status}\n`)
  process.exitCode = 1
}

using network = await GuestNetwork.create()
await using guest = await DebianGuest.start(network, {
  kernel,
  suite: values.suite,
  packages: values.package,
  parameters: values.parameter,
})
for (const step of values.bare ? steps : ['install', ...steps]) {
  process.stdout.write(`== ${Math.round(process.uptime())} s: ${step.split('\n')[0]}\n`)
  await runStep(guest, step)
}
