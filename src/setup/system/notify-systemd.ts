/**
 * Tells systemd that the daemon is ready, and has it restart the daemon if it hangs (sd_notify(3)).
 *
 * The daemon turns the watchdog on by itself, and the unit has no `WatchdogSec=`. An upgrade over
 * the mesh keeps the unit, and a rollback may start a release that sends no keep-alive messages.
 */
import { execFile } from 'node:child_process'
import { unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { hasErrno } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { requireAddon } from '../../host/addon.ts'

/** How long the event loop may stand still. No step takes nearly that long on a slow board. */
const WATCHDOG_MS = 3 * 60_000
const FEEDS_PER_TIMEOUT = 12

/** The daemon creates this file when systemd kills it. */
const HUNG_FILE = 'daemon.hung'

/** See `native/watchdog.c`. */
interface WatchdogAddon {
  startWatchdog(socket: string, timeoutMs: number, markerPath: string): void
  feedWatchdog(): void
}

/** Does nothing unless systemd is waiting for the notification. */
export async function reportReady(log: Logger, dataDirectory: string): Promise<void> {
  const { NOTIFY_SOCKET: socket, WATCHDOG_USEC: unitTimeoutUs } = process.env
  if (socket === undefined) return
  try {
    await promisify(execFile)('systemd-notify', ['--ready'])
  } catch (error) {
    log.warn({ err: error }, 'could not notify systemd that the daemon is ready')
  }
  try {
    startWatchdog(socket, Math.ceil(Number(unitTimeoutUs) / 1000) || WATCHDOG_MS, dataDirectory)
  } catch (error) {
    log.warn({ err: error }, 'systemd will not restart the daemon if it hangs')
  }
  // Child processes must not inherit the socket.
  delete process.env['NOTIFY_SOCKET']
}

/** The watchdog lasts as long as the process, because a shutdown can hang too. */
function startWatchdog(socket: string, timeoutMs: number, dataDirectory: string): void {
  const addon = requireAddon<WatchdogAddon>()
  setInterval(() => addon.feedWatchdog(), timeoutMs / FEEDS_PER_TIMEOUT).unref()
  addon.startWatchdog(socket, timeoutMs, join(dataDirectory, HUNG_FILE))
}

/** Whether systemd has killed the previous daemon because it hung. Only the first call says so. */
export async function takeHungMarker(log: Logger, dataDirectory: string): Promise<boolean> {
  try {
    await unlink(join(dataDirectory, HUNG_FILE))
    return true
  } catch (error) {
    if (!hasErrno(error, 'ENOENT')) log.warn({ err: error }, 'cannot tell whether the daemon hung')
    return false
  }
}
