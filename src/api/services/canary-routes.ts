/** The route that promotes an update beyond its canaries. */
import { wallTimeText } from '../../base/clock.ts'
import { promoteService } from '../../control/commands/canary-commands.ts'
import { empty } from '../../http/reply.ts'
import { flag, parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { requiredFormat } from '../../store/features.ts'
import { requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { findService } from '../lookup.ts'

export function canaryRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/services/{id}/promote', 'change', async (request) => {
      const minimumFormat = requiredFormat('canaries')
      const { store, change } = requireWriter(components, request, { minimumFormat })
      const promotion = {
        force: flag(request, 'force'),
        isReachable: (nodeId: string) => components.swarm.reachability(nodeId) === 'reachable',
        at: wallTimeText(components.clock.wallMs()),
      }
      const id = parameter(request, 'id')
      await change(() => promoteService(store, findService(store, id), promotion))
      return empty(204)
    }),
  ]
}
