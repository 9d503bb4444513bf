/** Waits for the containers of stopped services, whose volumes cannot be restored until then. */
import { setTimeout as sleep } from 'node:timers/promises'
import { pluralise } from '../../../base/wording.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import type { CommandContext } from '../../parser/command.ts'

const POLL_INTERVAL_MS = 100

/** Only warns after the timeout, because the tasks will still stop. Zero means no limit. */
export async function waitForExits(
  context: CommandContext,
  serviceIds: readonly string[],
  { signal, timeoutMs }: { readonly signal: AbortSignal; readonly timeoutMs: number },
): Promise<void> {
  if (serviceIds.length === 0) return
  const api = new SwarmApi(context.client)
  const deadlineMs = context.now() + (timeoutMs || Infinity)
  while (!signal.aborted) {
    const [tasks, nodes] = await Promise.all([
      api.tasks(filterQuery({ service: serviceIds })),
      api.nodes(),
    ])
    // A node that is down cannot report the end of its tasks.
    const readyIds = new Set(
      nodes.flatMap(({ ID, Status }) => (Status.State === 'ready' ? ID : [])),
    )
    const { length } = tasks.filter(({ NodeID = '', DesiredState, Status: { State } }) => {
      const hasContainer = State === 'starting' || State === 'running'
      return hasContainer && DesiredState !== 'running' && readyIds.has(NodeID)
    })
    if (length === 0) return
    if (context.now() >= deadlineMs) {
      return context.console.writeError(`WARNING: still stopping ${pluralise(length, 'task')}\n`)
    }
    await sleep(POLL_INTERVAL_MS)
  }
}
