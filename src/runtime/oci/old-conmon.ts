/**
 * Works around a bug of conmon 2.0.23 to 2.0.25, which Ubuntu 22.04 has. These versions make the
 * socket of an attached client non-blocking, and drop the client as soon as it is full
 * (containers/conmon#236). Skein makes conmon's end blocking again, as it is in all other versions.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { findTool } from '../../host/find-tool.ts'
import { runToExit } from '../../host/run-command.ts'
import { requireAddon } from '../../host/addon.ts'

const AFFECTED_VERSIONS = /^conmon version 2\.0\.2[3-5]\b/

/** How often to repeat the repair, a millisecond apart, for a conmon that is never idle. */
const ROUNDS_MAX = 2_000

interface Addon {
  /** Makes the process's ends of our attach sockets blocking. */
  blockAttachSockets(pid: number): void
}

/** Whether the installed conmon needs {@link keepClientsAttached}. */
export async function dropsSlowClients(): Promise<boolean> {
  const conmon = findTool('conmon')
  if (conmon === undefined) return false
  return AFFECTED_VERSIONS.test((await runToExit([conmon, '--version'])).stdout)
}

/**
 * Call this after connecting to conmon. The connection wakes it up, so it has accepted the client
 * and changed the socket by the time that it sleeps again.
 * @throws UNAVAILABLE
 */
export async function keepClientsAttached(clock: Clock, conmonPid: number): Promise<void> {
  const addon = requireAddon<Addon>()
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const status = await readTextFile(`/proc/${conmonPid}/status`)
    if (status === undefined) return
    try {
      addon.blockAttachSockets(conmonPid)
    } catch (error) {
      const problem = 'this version of conmon loses output, and the workaround failed'
      const advice = 'install conmon 2.0.26 or later, or use --detach and read the logs'
      throw new SwarmError('UNAVAILABLE', `${problem} (${errorText(error)}); ${advice}`, {
        cause: error,
      })
    }
    if (/^State:\s+[SZ]/m.test(status)) return
    await delay(clock, 1)
  }
}
