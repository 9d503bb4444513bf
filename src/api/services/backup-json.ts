/** The `SkeinBackups` field of a service. Times are in RFC 3339 format. */
import { wallTimeText } from '../../base/clock.ts'
import type { StoreView } from '../../store/view.ts'

export interface BackupJson {
  readonly Node: string
  readonly Volumes: readonly string[]
  readonly LastSnapshot: string | undefined
  readonly LastTime: string | undefined
  readonly NextTime: string
  readonly Error: string | undefined
}

export function backupsJson(store: StoreView, serviceId: string): BackupJson[] | undefined {
  const backups = store
    .find('backups', 'serviceId', serviceId)
    .filter(({ isStandby }) => isStandby !== true)
    .toSorted((a, b) => a.slot - b.slot)
  if (backups.length === 0) return undefined
  return backups.map(({ nodeId, volumes, status: { last, dueMs, error } }) => ({
    Node: store.get('nodes', nodeId)?.description.hostname ?? nodeId,
    Volumes: volumes,
    LastSnapshot: last?.snapshotId,
    LastTime: last ? wallTimeText(last.takenMs) : undefined,
    NextTime: wallTimeText(dueMs),
    Error: error,
  }))
}
