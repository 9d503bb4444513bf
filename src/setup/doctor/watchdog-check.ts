/** Reports whether the machine recovers by itself if its kernel hangs. */
import { LOAD_WATCHDOG_DRIVER, hardwareWatchdogState } from '../install/hardware-watchdog.ts'
import { pass, warn, type Check, type Finding } from './finding.ts'

const NAME = 'watchdog'

const RISK = 'so the machine stays down if its kernel hangs'
const ENABLE =
  'run "skein daemon --install --hardware-watchdog", ' +
  'or set RuntimeWatchdogSec=60 in /etc/systemd/system.conf'

export function watchdogCheck(sysfsDirectory?: string): Check {
  const run = async (): Promise<Finding> => {
    const state = await hardwareWatchdogState(sysfsDirectory)
    if (state === 'active') return pass(NAME, 'a hardware watchdog resets the machine if it hangs')
    if (state === 'inactive') return warn(NAME, `the hardware watchdog is off, ${RISK}`, ENABLE)
    const advice =
      `if it has one, ${LOAD_WATCHDOG_DRIVER}; ` +
      'otherwise set the sysctl kernel.panic=10, which reboots it after a crash'
    return warn(NAME, `no hardware watchdog was found, ${RISK}`, advice)
  }
  return { name: NAME, run }
}
