/** Reports the nodes that cannot receive a service's update at the moment. */
import { outstandingNodes, outstandingText } from '../../control/orchestrator/late-slots.ts'
import { isAvailable } from '../../control/rebalancing/node-stability.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

/** A node that has returned is left out while it catches up, unless a failure is holding it. */
export function updateProblems(store: StoreView, service: Service): Problem[] {
  const { id, spec, updateStatus } = service
  const isHeld = updateStatus?.state.endsWith('paused') === true
  const nodes = outstandingNodes(store, service).filter((node) => isHeld || !isAvailable(node))
  if (nodes.length === 0) return []
  const isIntended = !isHeld && nodes.every(({ status }) => status.state !== 'down')
  return [
    {
      Kind: 'update-outstanding',
      SubjectID: id,
      Subject: spec.Name,
      State: 'outdated',
      Reason: outstandingText(nodes),
      Advice: isHeld
        ? `to resume the update: skein service update ${spec.Name}`
        : 'each node is updated once it is ready and active; see: skein node ls',
      ...(isIntended && { Intended: true }),
    },
  ]
}
