/** Tells systemd that the daemon works, if systemd waits for it (`Type=notify`, sd_notify(3)). */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Logger } from '../../base/log.ts'

/** Does nothing where nobody waits. */
export async function reportReady(log: Logger): Promise<void> {
  if (process.env['NOTIFY_SOCKET'] === undefined) return
  try {
    await promisify(execFile)('systemd-notify', ['--ready'])
  } catch (error) {
    log.warn({ err: error }, 'could not tell systemd that the daemon is ready')
  }
  // Not for the programs that we start.
  delete process.env['NOTIFY_SOCKET']
}
