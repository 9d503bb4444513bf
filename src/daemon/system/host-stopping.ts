/** Whether the machine itself shuts down, so that the containers end together with the daemon. */
import { existsSync } from 'node:fs'
import { runCommand } from '../../host/run-command.ts'

/** There where systemd runs the machine: sd_booted(3). */
const SYSTEMD_DIRECTORY = '/run/systemd/system'

/** Nobody waits longer for the answer, milliseconds. */
const TIMEOUT_MS = 500

/** False as well where nobody can tell. */
export async function isHostStopping(): Promise<boolean> {
  if (!existsSync(SYSTEMD_DIRECTORY)) return false
  try {
    const { stdout } = await runCommand(['systemctl', 'is-system-running'], {
      timeoutMs: TIMEOUT_MS,
    })
    return stdout.trim() === 'stopping'
  } catch {
    // There is no such program.
    return false
  }
}
