/**
 * The machine's hardware watchdog, which resets it unless systemd keeps feeding it.
 * Skein only looks at sysfs, because opening the device would start the countdown.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { listDirectory, readTextFile } from '../../base/json-file.ts'
import { systemctl } from './service.ts'

export const WATCHDOG_DROP_IN_PATH = '/etc/systemd/system.conf.d/skein-watchdog.conf'

export const WATCHDOG_DROP_IN = `# Written by Skein, and removed by "skein daemon --uninstall".
[Manager]
RuntimeWatchdogSec=60
`

export const LOAD_WATCHDOG_DRIVER =
  'enable it in the firmware or the device tree, and load its driver'

/** systemd's timestamp for something that has not happened. */
const NEVER = 2n ** 64n - 1n

export async function hardwareWatchdogState(
  directory = '/sys/class/watchdog',
): Promise<'absent' | 'active' | 'inactive'> {
  const devices = await listDirectory(directory)
  if (devices.length === 0) return 'absent'
  const states = await Promise.all(
    devices.map((device) => readTextFile(join(directory, device, 'state'))),
  )
  if (states.includes('active\n')) return 'active'
  if (!states.includes(undefined) || !existsSync('/run/systemd/system')) return 'inactive'
  // A kernel without CONFIG_WATCHDOG_SYSFS does not say.
  const shown = await systemctl('show', '-pRuntimeWatchdogUSec,WatchdogLastPingTimestampMonotonic')
  return shown.includes('=0\n') || shown.includes(`=${NEVER}\n`) ? 'inactive' : 'active'
}
