/** Looks up the notices about a slot's data. */
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { volumeNotices, type VolumeNotice } from '../volumes/volume-notices.ts'

export function findNotice(
  store: StoreView,
  { serviceId, slot }: SlotVolumes,
  kind: VolumeNotice['kind'],
): VolumeNotice | undefined {
  const service = store.get('services', serviceId)
  const notices = service ? volumeNotices(store, service, 'status') : []
  return notices.find((notice) => notice.slot === slot && notice.kind === kind)
}
