/**
 * Checks that an update never leaves a slot depending on the network: the transaction that stops a
 * healthy task for its old image leaves another task that is prepared and has been told to run.
 * Nor does a drain stop a replica while the node of its successor still has to fetch the image.
 */
import { assert } from '../../base/assert.ts'
import { features } from '../../store/features.ts'
import { DOWNLOAD_FIRST_LABEL, movesVolumes } from '../../store/specs/service-labels.ts'
import { compareTaskStates, type Task } from '../../store/tables/tasks.ts'
import { isUsable, isLost } from '../model/node-condition.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { isAtSite } from '../model/site-slots.ts'
import { isUnassigned } from '../model/task-state.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** Makes `swarm` throw after the step in which the invariant is violated. */
export function watchHandovers(swarm: FakeSwarm): void {
  const { store, clock } = swarm
  /** Object ID → when it last changed. The leader may have decided before a recent change. */
  const changedMs = new Map<string, number>()
  const isRecent = (id: string): boolean =>
    swarm.latencyMs > 0 && (changedMs.get(id) ?? 0) >= clock.monotonicMs() - swarm.latencyMs
  store.onCommit((commit) => {
    if (commit.type !== 'changes' || !features(store).handovers) return
    // The scheduler may give a successor another reason in the pass that starts it.
    const withoutAddress = commit.changes.flatMap(({ table, id, before }) => {
      return table === 'tasks' && before !== undefined && lacksAddress(before) ? id : []
    })
    for (const { table, before, after } of commit.changes) {
      if (table !== 'tasks' || before?.desiredState !== 'running') continue
      if (after?.desiredState !== 'shutdown' || [after.id, after.nodeId].some(isRecent)) continue
      if (hasPreparedSuccessor(swarm, after, withoutAddress)) continue
      if (!isOnlyOutdated(swarm, after) && !isDrainedEarly(swarm, after, isRecent)) continue
      const problem = `task ${after.id} was stopped before its successor was prepared`
      swarm.afterEachStep.push(() => assert(false, problem))
    }
    for (const { id } of commit.changes) changedMs.set(id, clock.monotonicMs())
  })
}

/** Whether the task's image is the only reason to stop it. */
function isOnlyOutdated({ store }: FakeSwarm, task: Task): boolean {
  const [service, node] = [store.get('services', task.serviceId), store.get('nodes', task.nodeId)]
  if (service === undefined || node === undefined || task.status.state !== 'running') return false
  const { Labels, TaskTemplate: template } = service.spec
  return (
    template.ContainerSpec.Image !== task.spec.ContainerSpec.Image &&
    isUsable(node) &&
    isAtSite(node, task.site) &&
    meetsConstraintExpressions(template.Placement?.Constraints, node) &&
    Labels?.[DOWNLOAD_FIRST_LABEL] !== 'off' &&
    !movesVolumes(Labels)
  )
}

function isDrainedEarly(swarm: FakeSwarm, task: Task, isRecent: (id: string) => boolean): boolean {
  const { store } = swarm
  const [service, node] = [store.get('services', task.serviceId), store.get('nodes', task.nodeId)]
  if (service === undefined || node?.spec.Availability !== 'drain' || isRecent(service.id))
    return false
  if (node.status.state === 'down' || service.spec.Labels?.[DOWNLOAD_FIRST_LABEL] === 'off')
    return false
  if (task.status.state !== 'running' || (task.jobIteration ?? task.standby) !== undefined)
    return false
  // A task that leaves its data behind must not keep writing.
  if (task.spec.ContainerSpec.Mounts !== undefined) return false
  return swarm.tasks(service.id).some((next) => {
    const isPlaced = next.desiredState === 'running' && !isUnassigned(next) && !isLost(store, next)
    return isPlaced && next.predecessor === task.id && !isRecent(next.id)
  })
}

/** A task cannot be prepared while the old one has the last address of a network. */
function lacksAddress({ status }: Task): boolean {
  return status.err?.endsWith('no free address') === true
}

function hasPreparedSuccessor(swarm: FakeSwarm, task: Task, withoutAddress: string[]): boolean {
  return swarm
    .tasks(task.serviceId)
    .filter((other) => slotKeyOf(other) === slotKeyOf(task) && other.desiredState === 'running')
    .some((other) => {
      if (lacksAddress(other) || withoutAddress.includes(other.id)) return true
      return compareTaskStates(other.status.state, 'ready') >= 0 || other.restartDelay !== undefined
    })
}
