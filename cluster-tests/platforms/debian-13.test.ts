/**
 * Installs the package on Debian 13 with systemd, cgroup v2, networkd and AppArmor, and runs each
 * script in `checks/` as a test. A script's first line is its title, and it fails at its first
 * failed command. Those named `*.after-reboot.sh` run after an orderly shutdown and a second boot.
 */
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { DebianGuest } from './debian/debian-guest.ts'
import { debianTest } from './debian/debian-test.ts'
import { GuestNetwork } from './debian/network.ts'

const CHECKS = join(import.meta.dirname, 'checks')

const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())

let installed: Promise<DebianGuest> | undefined
let rebooted: Promise<void> | undefined

async function install(): Promise<DebianGuest> {
  const network = cleanup.use(await GuestNetwork.create())
  const guest = cleanup.use(await DebianGuest.start(network, { kernel: 'uml' }))
  await guest.installSkein()
  await guest.run(`api /swarm/init -d '{}'`)
  return guest
}

const isAfterReboot = (name: string): boolean => name.endsWith('.after-reboot.sh')
const names = readdirSync(CHECKS).toSorted(
  (a, b) => Number(isAfterReboot(a)) - Number(isAfterReboot(b)) || a.localeCompare(b),
)
for (const name of names) {
  const [firstLine = ''] = readFileSync(join(CHECKS, name), 'utf8').split('\n')
  debianTest(firstLine.replace(/^# /, ''), async (t) => {
    const guest = await (installed ??= install())
    if (isAfterReboot(name)) await (rebooted ??= guest.reboot())
    await t.notThrowsAsync(guest.run(`. '/mnt/host${CHECKS}/${name}'`))
  })
}
