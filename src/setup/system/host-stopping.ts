/** Detects a shutdown of the whole machine, in which case the containers stop with the daemon. */
import { existsSync } from 'node:fs'
import { isSwarmError } from '../../base/errors.ts'
import { findTool } from '../../host/find-tool.ts'
import { runCommand } from '../../host/run-command.ts'

/** This directory exists if the machine was booted with systemd; see sd_booted(3). */
const SYSTEMD_DIRECTORY = '/run/systemd/system'

/** A stopping daemon asks before and after the takeovers, all within systemd's stop timeout. */
const TIMEOUT_MS = 10_000

/** The states in which the machine stays up; see "is-system-running" in systemctl(1). */
const STAYS_UP = /^(?:initializing|starting|running|degraded|maintenance|offline)$/m

/**
 * Returns true unless systemd denies it, or the machine has no systemd. A needless takeover only
 * moves a task, whereas a missed one loses the writes since the last copy.
 */
export async function isHostStopping(systemdDirectory = SYSTEMD_DIRECTORY): Promise<boolean> {
  if (!existsSync(systemdDirectory) || findTool('systemctl') === undefined) return false
  try {
    const argv = ['systemctl', 'is-system-running']
    return !STAYS_UP.test((await runCommand(argv, { timeoutMs: TIMEOUT_MS })).stdout)
  } catch (error) {
    if (isSwarmError(error, 'UNAVAILABLE')) return true
    throw error
  }
}
