/** `GET /skein/status`, which every node answers, whether or not it is in a swarm. */
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { statusReport } from './list-problems.ts'
import { loadProblemChecks } from './feature-problems.ts'
import { flag } from '../../http/request.ts'
import { standbyView } from '../standbys/standby-view.ts'

export function problemRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/status', 'read', async (request) => {
      await standbyView(components).refresh({ isForced: true })
      await loadProblemChecks(components)
      const report = statusReport(components)
      // Waiting for a broken node would delay known problems, so that has to be asked for.
      const isHealthy = report.Problems.every(({ Intended }) => Intended === true)
      const isForced = request.query.get('confirm') === 'always'
      if (!isForced && !(isHealthy && flag(request, 'confirm'))) return json(report)
      const { controlAvailable } = components.swarm.status()
      const [unconfirmed] = await Promise.all([
        components.confirm?.(request.signal),
        controlAvailable ? components.context()?.clocks?.refresh({ isForced: true }) : undefined,
      ])
      // The replica may have caught up with changes that need other checks.
      await loadProblemChecks(components)
      return json(statusReport(components, unconfirmed))
    }),
  ]
}
