/** Decides from a job's tasks whether its current run has ended, and how. */
import type { JobRun } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { slotKeyOf, type SlotKey } from '../../control/indexes/slot-index.ts'
import { isEligible } from '../../control/orchestrator/global.ts'
import { isGlobal, iterationOf, jobSize } from '../../control/orchestrator/service-mode.ts'
import { isLost } from '../../control/orchestrator/slots.ts'
import { byAge, shouldRun } from '../../control/task-state.ts'

/** Returns undefined while any slot has work left. */
export function runOutcome(
  store: StoreView,
  service: Service,
): Pick<JobRun, 'state' | 'message'> | undefined {
  const all = store.find('tasks', 'serviceId', service.id)
  const tasks = all.filter(({ jobIteration }) => jobIteration === iterationOf(service))
  // A replicated job's task on a lost node is about to be replaced. A global job's never is.
  const isUnfinished = (task: Task): boolean =>
    shouldRun(task) && !(isGlobal(service.spec) && isLost(store, task))
  if (tasks.some(isUnfinished)) return undefined
  const slots = Map.groupBy(tasks, slotKeyOf)
  if (!expectedSlots(store, service).every((key) => slots.has(key))) return undefined
  if (slots.size === 0) {
    const message = isGlobal(service.spec) ? 'no node is eligible' : 'the job has 0 replicas'
    return { state: 'failed', message }
  }
  const failures = [...slots.values()]
    .filter((slot) => !slot.some(({ status }) => status.state === 'complete'))
    .flatMap((slot) => slot.toSorted(byAge).slice(-1))
  const [first] = failures
  if (first === undefined) return { state: 'completed' }
  const count = slots.size === 1 ? '' : `${failures.length} of ${slots.size} tasks failed; `
  return { state: 'failed', message: count + describeFailure(store, first) }
}

function expectedSlots(store: StoreView, service: Service): readonly SlotKey[] {
  if (!isGlobal(service.spec)) {
    return Array.from({ length: jobSize(service.spec).completions }, (_, index) => index + 1)
  }
  return store
    .list('nodes')
    .filter((node) => node.spec.Availability === 'active' && isEligible(store, service, node))
    .map(({ id }) => id)
}

function describeFailure(store: StoreView, task: Task): string {
  const { state, container } = task.status
  const hostname = store.get('nodes', task.nodeId)?.description.hostname ?? 'a removed node'
  const subject = `the task on ${hostname}`
  if (state === 'failed' && container?.exitCode) {
    return `${subject} exited with status ${container.exitCode}`
  }
  if (state === 'failed') return `${subject} failed`
  if (state === 'rejected') return `${subject} was rejected`
  return isLost(store, task) ? `${subject} was lost with its node` : `${subject} was stopped`
}
