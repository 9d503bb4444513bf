/** Describes the state of the volumes of a service's slots: their copies, moves and origin. */
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan.ts'
import { completeCopies } from '../volumes/copy-records.ts'
import { missingTrouble, waitingNote } from '../volumes/data-conflicts.ts'
import { ageText, copyText } from '../volumes/move-text.ts'
import { moveNotice } from '../volumes/volume-notices.ts'
import { copyTrouble, moveTrouble } from '../volumes/volume-status.ts'
import type { Wait } from './waits.ts'

type Note = Wait & { readonly tasks: readonly Task[] }

/** Returns the notes for the slots of `tasks`. */
export function volumeNotes(plan: Plan, service: Service, tasks: readonly Task[]): Note[] {
  const { store } = plan
  const bySlot = Map.groupBy(tasks, ({ slot }) => slot)
  const records = store.find('slotVolumes', 'serviceId', service.id)
  return records
    .toSorted((a, b) => a.slot - b.slot)
    .flatMap((record) => {
      const [task] = bySlot.get(record.slot) ?? []
      if (task === undefined) return []
      const origin = record.usedCopy && moveNotice(store, task)
      const existing = completeCopies(record).filter(
        ({ nodeId }) => store.get('nodes', nodeId) !== undefined,
      )
      const copies = existing.map(({ nodeId, takenMs }) => {
        const age = ageText(Date.parse(plan.context.at) - takenMs)
        return { reason: `${copyText(store, record, nodeId)} is ${age} old` }
      })
      const troubles = [missingTrouble, waitingNote, moveTrouble, copyTrouble].flatMap(
        (find) => find(store, service, record) ?? [],
      )
      const notes = [...(origin ? [{ reason: origin.message }] : []), ...troubles, ...copies]
      return notes.map((note) => ({ ...note, tasks: [task] }))
    })
}
