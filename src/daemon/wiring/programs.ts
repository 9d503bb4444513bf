/** The start-up step that unpacks the carried programs, before the host is probed. */
import { isSwarmError } from '../../base/errors.ts'
import { openNodePrograms, provideProgram } from '../../host/carried/provide.ts'
import { NODE_PROGRAMS } from '../../host/requirements/programs.ts'
import type { Startup } from './startup.ts'

/** A node that cannot unpack a program still starts, as it does if the program is not installed. */
export async function providePrograms({ options, base }: Startup): Promise<void> {
  openNodePrograms(base.log, options.dataDirectory)
  // Only root can run containers and configure networks.
  if (process.geteuid?.() !== 0) return
  for (const program of NODE_PROGRAMS) {
    try {
      await provideProgram(program)
    } catch (error) {
      if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
      base.log.error({ err: error }, 'a required program is missing')
      const advice = 'correct that or install the program, and then restart the daemon'
      const isFatal = (options.isolation ?? 'container') === 'container'
      base.limitations.set(program.name, {
        affects: isFatal ? ['tasks'] : [],
        message: error.message,
        advice,
      })
    }
  }
}
