/**
 * The table of scheduled backups. The leader assigns each one to the node that has the data, with
 * the key of the repository's secret. That node keeps the schedule, and reports only the outcomes.
 */
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import {
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  text,
  textUpTo,
  time,
} from '../transactions/shape.ts'

/** The `serviceId` of the backup of the swarm's own state. */
export const SWARM_STATE = 'swarm'

/** All times are wall-clock times. They let any replica tell that a silent node is late. */
export interface BackupStatus {
  /** The first scheduled time that has no snapshot yet. */
  readonly dueMs: number
  /** From then on, the backup is a problem even if its node is up and reports no error. */
  readonly overdueMs: number
  /** The last snapshot that was stored completely. */
  readonly last?: { readonly snapshotId: string; readonly takenMs: number }
  /** Why the last attempt failed. */
  readonly error?: string
  /** The node's last check of the repository. It is not validated, as 0.4.0 does not know it. */
  readonly check?: unknown
}

export interface Backup extends StoredObject {
  readonly serviceId: string
  readonly nodeId: string
  /** The lowest slot that uses these volumes. It is 0 for a global service and for the state. */
  readonly slot: number
  /** Sorted, with templates expanded. */
  readonly volumes: readonly string[]
  /** The cron expression from which the times in `status` were computed. */
  readonly schedule: string
  /** The secret that describes the repository. Empty if it does not exist. */
  readonly secretId: string
  /** The secret's key, encrypted for the node like `Task.secretKeys`. */
  readonly secretKey: string
  /** The store's index when the backup got its node and its secret. */
  readonly assignedIndex: number
  /** Set if the node makes the backup only after a takeover. Requires `standbyBackups`. */
  readonly isStandby?: true
  readonly status: BackupStatus
}

/** The minimum shape of a {@link BackupStatus}. */
export const backupStatus = fields({
  dueMs: time,
  overdueMs: time,
  last: maybe(fields({ snapshotId: textUpTo(64), takenMs: time })),
  error: maybe(text),
})

export const backups: TableDefinition<Backup, 'serviceId' | 'nodeId'> = {
  since: requiredFormat('scheduledBackups'),
  indexes: { serviceId: ({ serviceId }) => serviceId, nodeId: ({ nodeId }) => nodeId },
  shape: fields({
    id: identifier,
    serviceId: identifier,
    nodeId: identifier,
    slot: natural,
    volumes: listOf(text),
    schedule: text,
    secretId: text,
    secretKey: text,
    assignedIndex: natural,
    status: backupStatus,
  }),
}
