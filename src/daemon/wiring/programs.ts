/** The start-up step that unpacks the carried programs, before the host is probed. */
import { isSwarmError, type SwarmError } from '../../base/errors.ts'
import { RetryLoop, type BackoffOptions } from '../../base/retry-loop.ts'
import { openNodePrograms } from '../../host/carried/provide.ts'
import { NODE_PROGRAMS } from '../../host/requirements/programs.ts'
import type { Startup } from './startup.ts'

/** How often a node that uses carried programs looks for deleted or changed files. */
const REPAIR_INTERVAL: BackoffOptions = { backoffMinMs: 30_000, backoffMaxMs: 60_000 }

/** A node that cannot unpack a program still starts, as it does if the program is not installed. */
export async function providePrograms({ options, base, started }: Startup): Promise<void> {
  const programs = openNodePrograms(base, options.dataDirectory)
  // Only root can run containers and configure networks.
  if (programs === undefined || process.geteuid?.() !== 0) return
  const needsContainers = (options.isolation ?? 'container') === 'container'
  const attempt = async (): Promise<void> => {
    let failure: SwarmError | undefined
    for (const program of NODE_PROGRAMS) {
      await programs.provide(program).catch((error: unknown) => {
        if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
        failure ??= error
      })
    }
    base.limitations.set(
      'carried programs',
      failure && {
        isFailure: true,
        // An empty list makes it a problem for every service.
        affects: needsContainers ? [] : ['overlay-networks'],
        message: failure.message,
        advice: 'correct that on the node, which keeps trying',
      },
    )
  }
  await attempt()
  const isNeeded = (): boolean => NODE_PROGRAMS.some((program) => programs.isCarried(program))
  const loop = new RetryLoop(base, REPAIR_INTERVAL, { isNeeded, attempt })
  loop.schedule(REPAIR_INTERVAL.backoffMinMs)
  started.defer(async () => {
    loop.stop()
    await loop.settled()
  })
}
