/** Checks that no version leaves the canary nodes before it has been promoted. */
import { canaryConstraint } from '../../../store/specs/canary-labels.ts'
import type { Service } from '../../../store/tables/services.ts'
import { isCanaryNode } from '../../orchestrator/canaries.ts'
import { isPlaced } from '../../task-state.ts'
import type { World } from './world.ts'

export function watchCanaries(world: World): void {
  const { store } = world.swarm
  /** Each `SERVICE IMAGE` that may run anywhere. */
  const promoted = new Set<string>()
  /** Each `SERVICE NODE` that has ever been a canary node, and so may restart a canary. */
  const canaryNodes = new Set<string>()
  store.onCommit((commit) => {
    for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
      if (table === 'services' && after !== undefined && isPromoted(before, after))
        promoted.add(`${after.id} ${after.spec.TaskTemplate.ContainerSpec.Image}`)
      if (table === 'services' || table === 'nodes')
        for (const service of store.list('services'))
          for (const node of store.list('nodes').filter((each) => isCanaryNode(service, each)))
            canaryNodes.add(`${service.id} ${node.id}`)
      if (table !== 'tasks' || after === undefined || !isPlaced(before, after)) continue
      const { serviceId, serviceName, nodeId, spec } = after
      const { Image: image } = spec.ContainerSpec
      if (!promoted.has(`${serviceId} ${image}`) && !canaryNodes.has(`${serviceId} ${nodeId}`))
        world.fail(`canaries: ${image} of ${serviceName} was assigned to ${nodeId} unpromoted`)
    }
  })
}

/** A new service has no canary phase, and a phase that ends without a new spec was promoted. */
function isPromoted(before: Service | undefined, after: Service): boolean {
  if (before === undefined || canaryConstraint(after.spec.Labels) === undefined) return true
  const hasEnded = before.canary !== undefined && after.canary === undefined
  return hasEnded && before.specVersion === after.specVersion
}
