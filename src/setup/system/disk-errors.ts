/** The last line of defence against a disk error in background work that has no error handler. */
import { inspect } from 'node:util'
import { isDiskError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'

/**
 * Logs uncaught disk errors and keeps the process running, because a restart would not repair the
 * disk. Any other uncaught error is a bug, and still ends the process.
 */
export function surviveDiskErrors(log: Logger): void {
  process.on('uncaughtException', (error) => {
    if (isDiskError(error)) return log.error({ err: error }, 'background work hit a disk error')
    process.stderr.write(`${inspect(error)}\n`)
    process.exit(1)
  })
}
