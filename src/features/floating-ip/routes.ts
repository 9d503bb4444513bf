import type { ApiComponents } from '../../api/components.ts'
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { hasFloatingLabel } from '../../store/specs/floating-label.ts'
import { sharingNodes, survey, type SurveySources } from './survey.ts'

export interface FloatingComponents {
  /** @throws NOT_SWARM_MEMBER */
  readonly floatingSources: () => SurveySources
}

export function routes(components: ApiComponents & FloatingComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/floating-ips', 'read', async ({ signal }) => {
      const sources = components.floatingSources()
      const nodes = components.swarm.status().controlAvailable
        ? sources.store.list('nodes').filter(hasFloatingLabel)
        : sharingNodes(sources)
      return json(await survey(sources, nodes, signal))
    }),
  ]
}
