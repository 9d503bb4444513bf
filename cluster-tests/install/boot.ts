/** Boots the Debian root in the given folder with systemd and runs `booted.sh` in it. */
import { runInGuest } from '../guest/run-in-guest.ts'

/** The package and its upgrade are installed into the guest's memory. */
const MEMORY_MIB = 2_048
const TIMEOUT_MS = 900_000

const [system = ''] = process.argv.slice(2)
const { status, stdout, stderr } = await runInGuest({
  tier: 'qemu',
  system,
  command: ['bash', '/given/booted.sh'],
  memoryMib: MEMORY_MIB,
  timeoutMs: TIMEOUT_MS,
})
process.stdout.write(stdout)
process.stderr.write(stderr)
process.exitCode = status
