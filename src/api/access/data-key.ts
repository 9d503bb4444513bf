/**
 * A promoted node starts serving manager requests before the leader has sent it the data key. Until
 * then it cannot decrypt environment variables, registry credentials, volume options or secrets,
 * and would show specs without those values. A client that wrote such a spec back would erase the
 * values, so both reads and writes wait for the key.
 */
import { deadline } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { noDataKeyError } from '../../store/tables/manager-keys.ts'
import { requireManager } from './manager.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmContext } from '../../cluster/interfaces.ts'
import type { Route } from '../../http/router.ts'

/** If there is a leader, the key arrives one or two log entries after the promotion. */
export const DATA_KEY_TIMEOUT_MS = 10_000

/** Wraps routes so that each one first waits for the data key. */
export function withDataKey(components: ApiComponents, routes: readonly Route[]): Route[] {
  return routes.map((route) => ({
    ...route,
    handler: async (request) => {
      await waitForDataKey(components, request.signal)
      return await route.handler(request)
    },
  }))
}

async function waitForDataKey(components: ApiComponents, signal: AbortSignal): Promise<void> {
  if (!components.swarm.status().controlAvailable) return
  const context = requireManager(components)
  if (hasDataKey(context)) return
  using timeoutSignal = deadline(components.clock, DATA_KEY_TIMEOUT_MS, 'data key', signal)
  const { store } = context
  try {
    while (!hasDataKey(context)) await store.waitForIndex(store.index + 1, timeoutSignal)
  } catch (error) {
    throw isSwarmError(error, 'TIMED_OUT') ? noDataKeyError() : error
  }
}

function hasDataKey({ store, nodeId }: Omit<SwarmContext, 'proposer'>): boolean {
  return !features(store).managerKeys || store.get('managerKeys', nodeId) !== undefined
}
