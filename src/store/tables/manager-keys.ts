/**
 * The table of managers' keys: the data key, which opens whatever only managers may read, sealed
 * for each of them. A row's id is that of its node. Apart from the nodes' records, since a new data
 * key changes all rows, and nobody's record.
 */
import { SwarmError } from '../../base/errors.ts'
import { byteArray, fields, identifier } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** The data key (`identity/sealing.ts`) for one manager alone (`identity/node-encryption.ts`). */
export interface ManagerKey extends StoredObject {
  readonly box: Uint8Array
}

export const managerKeys: TableDefinition<ManagerKey, never> = {
  since: requiredFormat('managerKeys'),
  indexes: {},
  shape: fields({ id: identifier, box: byteArray }),
}

/** The refusal of a manager whose key has not arrived. */
export function noDataKey(): SwarmError {
  return new SwarmError(
    'UNAVAILABLE',
    "this node was promoted but has not received the swarm's data key from the leader yet, so it " +
      'cannot read service environments or secrets; try again, or use another manager',
  )
}
