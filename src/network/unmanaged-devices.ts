/**
 * Tells NetworkManager and systemd-networkd (255 and later) to leave Skein's devices alone. A
 * profile that matches every device would otherwise take the containers' ports off their bridge.
 *
 * Both read a udev property. The rule that sets it is in /run, so it works however Skein was
 * installed, and is gone after a reboot.
 */
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Logger } from '../base/log.ts'
import { DEVICE_PATTERNS } from '../host/kernel-names.ts'
import { runTool } from '../host/run-command.ts'

const UDEV_DIRECTORY = '/run/udev'

const RULE = `# Written by the Skein daemon, which configures these devices itself.
SUBSYSTEM=="net", ACTION!="remove", KERNEL=="${DEVICE_PATTERNS.join('|')}", \\
  ENV{NM_UNMANAGED}="1", ENV{ID_NET_MANAGED_BY}="skein"
`

/** Call this before creating devices. It does nothing without udev, and only logs a failure. */
export async function declareUnmanagedDevices(log: Logger): Promise<void> {
  if (!existsSync(join(UDEV_DIRECTORY, 'control'))) return
  const directory = join(UDEV_DIRECTORY, 'rules.d')
  const file = join(directory, '90-skein.rules')
  try {
    if (existsSync(file) && (await readFile(file, 'utf8')) === RULE) return
    await mkdir(directory, { recursive: true })
    await writeFile(file, RULE)
    await runTool(['udevadm', 'control', '--reload'])
  } catch (error) {
    log.warn({ file, err: error }, "other programs may try to manage Skein's devices")
  }
}
