/**
 * Scales services with their load.
 *
 * The loop only changes replica counts, and the planner does the rest.
 *
 * Known weaknesses:
 * - A replica that cannot be measured stops the scaling of its service in both directions.
 * - A node that does not answer delays the round for all services.
 * - A compromised worker can misreport its tasks' usage, and so move a count within its limits.
 */
import { LeaderQuery } from '../../cluster/leader-query.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { Loop } from '../../store/loops/loop.ts'
import { hasAutoscaleLabel } from '../../store/specs/autoscale-policy.ts'
import type { Change } from '../../store/view.ts'
import type { AutoscaleComponents, AutoscaleLoop } from './autoscale-loop.ts'
import { AUTOSCALING_METHOD } from './methods.ts'

export const autoscaling: Feature = {
  open({ base, api: { usage }, whileMember }) {
    const leader = whileMember(({ context, mesh, raft, loops, nodeId }, running) => {
      const components = { ...base, ...context, mesh, raft, usage }
      const loop = running.use(loops.add(autoscaleLoop(components, nodeId)))
      return new LeaderQuery(components, nodeId, {
        method: AUTOSCALING_METHOD,
        answer: (id: string) => loop.body?.status(id),
      })
    })
    return {
      components: {},
      async explainService(store, service, signal) {
        if (!hasAutoscaleLabel(service)) return {}
        const { explainAutoscaling } = await import('./explanation.ts')
        const fetchStatus = () => leader().fetch(signal, service.id)
        return { Autoscaling: await explainAutoscaling(store, service, fetchStatus) }
      },
    }
  },
}

export function autoscaleLoop(
  components: AutoscaleComponents,
  nodeId: string,
): Loop<AutoscaleLoop> {
  return {
    name: 'autoscaling',
    runsOn: 'leader',
    wakesOn: isRelevant,
    isNeeded: () => components.store.list('services').some(hasAutoscaleLabel),
    load: async (context) => {
      const module = await import('./autoscale-loop.ts')
      return new module.AutoscaleLoop({ ...components, ...context }, nodeId)
    },
  }
}

/** A stored label becomes usable when the swarm's format is raised or this node receives a key. */
function isRelevant({ table, before, after }: Change): boolean {
  if (table === 'services') return hasAutoscaleLabel(before) || hasAutoscaleLabel(after)
  return table === 'cluster' || table === 'managerKeys'
}
