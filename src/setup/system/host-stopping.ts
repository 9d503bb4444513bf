/** Detects a shutdown of the whole machine, in which case the containers stop with the daemon. */
import { existsSync } from 'node:fs'
import { runCommand } from '../../host/run-command.ts'

/** This directory exists if the machine was booted with systemd; see sd_booted(3). */
const SYSTEMD_DIRECTORY = '/run/systemd/system'

/** Timeout for `systemctl`. */
const TIMEOUT_MS = 500

/** Returns false if the state cannot be determined. */
export async function isHostStopping(): Promise<boolean> {
  if (!existsSync(SYSTEMD_DIRECTORY)) return false
  try {
    const { stdout } = await runCommand(['systemctl', 'is-system-running'], {
      timeoutMs: TIMEOUT_MS,
    })
    return stdout.trim() === 'stopping'
  } catch {
    // `systemctl` could not be run.
    return false
  }
}
