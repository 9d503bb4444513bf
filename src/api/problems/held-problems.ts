/** Reports the tasks that an operator has stopped with `skein task hold`. */
import { nameList, shellWord } from '../../base/wording.ts'
import { at } from '../../base/assert.ts'
import { hostnameOf } from '../../control/volumes/move-text.ts'
import { slotName } from '../../store/task-names.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

export function isReportedHeld({ status, desiredState }: Task): boolean {
  return status.state === 'ready' && status.message === 'held' && desiredState === 'running'
}

export function heldProblems(store: StoreView, held: readonly Task[]): Problem[] {
  return [...Map.groupBy(held, ({ serviceId }) => serviceId)].map(([SubjectID, tasks]) => {
    const first = at(tasks, 0)
    const names = tasks.map((task) => `${slotName(task)} on ${hostnameOf(store, task.nodeId)}`)
    const node = hostnameOf(store, first.nodeId)
    return {
      Kind: 'task-held',
      SubjectID,
      Subject: first.serviceName,
      State: 'held',
      Reason: `an operator has stopped ${nameList(names)}`,
      Advice: `on ${node}: skein task release ${shellWord(slotName(first))}`,
    }
  })
}
