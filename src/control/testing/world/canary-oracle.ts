/**
 * Checks that no version leaves the canary nodes before it has been promoted, and that only slots
 * on those nodes get it. The scheduler would force any other slot onto them, or leave it pending.
 */
import { canaryConstraint } from '../../../store/specs/canary-labels.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotKey, type Task } from '../../../store/tables/tasks.ts'
import { isCanaryNode, isOnTrial } from '../../model/canaries.ts'
import { isPlaced, isStandby, shouldRun } from '../../model/task-state.ts'
import type { World } from './world.ts'

export function watchCanaries(world: World): void {
  const { store } = world.swarm
  /** Each `SERVICE IMAGE` that may run anywhere. */
  const promoted = new Set<string>()
  /** Each `SERVICE NODE` that has ever been a canary node, and so may restart a canary. */
  const canaryNodes = new Set<string>()
  /** `changed` has the tasks that the same entry has changed, as they were before it. */
  const checkNewTask = (task: Task, changed: readonly Task[]): void => {
    const service = store.get('services', task.serviceId)
    if (service === undefined || !isOnTrial(service, task) || isStandby(task)) return
    const isCanarySlot = [...changed, ...store.find('tasks', 'slot', slotKey(task))]
      .filter((other) => other.id !== task.id && slotKey(other) === slotKey(task))
      .filter((other) => shouldRun(other) || other.id === task.predecessor)
      .some(
        (other) => isOnTrial(service, other) || canaryNodes.has(`${service.id} ${other.nodeId}`),
      )
    if (!(task.slot === 0 ? canaryNodes.has(`${service.id} ${task.nodeId}`) : isCanarySlot))
      world.fail(`canaries: ${task.serviceName}.${task.slot} is not a canary, but is on trial`)
  }
  const checkAssignment = ({ serviceId, serviceName, nodeId, spec }: Task): void => {
    const { Image: image } = spec.ContainerSpec
    if (!promoted.has(`${serviceId} ${image}`) && !canaryNodes.has(`${serviceId} ${nodeId}`))
      world.fail(`canaries: ${image} of ${serviceName} was assigned to ${nodeId} unpromoted`)
  }
  store.onCommit((commit) => {
    const changes = commit.type === 'changes' ? commit.changes : []
    const changed = changes.flatMap(({ table, before }) => (table === 'tasks' && before) || [])
    for (const { table, before, after } of changes) {
      if (table === 'services' && after !== undefined && isPromoted(before, after))
        promoted.add(`${after.id} ${after.spec.TaskTemplate.ContainerSpec.Image}`)
      if (table === 'services' || table === 'nodes')
        for (const service of store.list('services'))
          for (const node of store.list('nodes').filter((each) => isCanaryNode(service, each)))
            canaryNodes.add(`${service.id} ${node.id}`)
      if (table !== 'tasks' || after === undefined) continue
      if (before === undefined) checkNewTask(after, changed)
      if (isPlaced(before, after)) checkAssignment(after)
    }
  })
}

/** A new service has no canary phase, and a phase that ends without a new spec was promoted. */
function isPromoted(before: Service | undefined, after: Service): boolean {
  if (before === undefined || canaryConstraint(after.spec.Labels) === undefined) return true
  const hasEnded = before.canary !== undefined && after.canary === undefined
  return hasEnded && before.specVersion === after.specVersion
}
