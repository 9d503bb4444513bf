/** Notifies systemd that the daemon is ready (`Type=notify`, sd_notify(3)). */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Logger } from '../../base/log.ts'

/** Does nothing unless systemd is waiting for the notification. */
export async function reportReady(log: Logger): Promise<void> {
  if (process.env['NOTIFY_SOCKET'] === undefined) return
  try {
    await promisify(execFile)('systemd-notify', ['--ready'])
  } catch (error) {
    log.warn({ err: error }, 'could not notify systemd that the daemon is ready')
  }
  // Child processes must not inherit the socket.
  delete process.env['NOTIFY_SOCKET']
}
