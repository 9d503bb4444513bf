/** Declares the volume loop (`transfers/`), which the leader loads once a slot needs it. */
import type { Loop } from '../../store/loops/loop.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { changedRecords, watchedCopies } from '../volumes/copy-records.ts'
import type { TransferComponents } from './interfaces.ts'

export function transferLoop(components: TransferComponents): Loop {
  const { store } = components
  const needsLoop = (record: SlotVolumes): boolean =>
    record.move !== undefined ||
    watchedCopies(store, record).length > 0 ||
    dataPolicy(store.get('services', record.serviceId)?.spec ?? {}).copySchedule !== undefined
  return {
    name: 'volume transfers',
    runsOn: 'leader',
    wakesOn: (change) => changedRecords(store, change).some(needsLoop),
    isNeeded: (isRunning) => isRunning || store.list('slotVolumes').some(needsLoop),
    load: async (context) => {
      const { VolumeLoop } = await import('./volume-loop.ts')
      return new VolumeLoop({ ...components, ...context })
    },
  }
}
