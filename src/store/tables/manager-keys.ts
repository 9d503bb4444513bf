/**
 * The table of manager keys. It holds the data key, which decrypts all manager-only data, sealed
 * separately for each manager. A row has the same ID as its node. The rows are kept separate from
 * the node records so that rotating the data key does not change the node records.
 */
import { SwarmError } from '../../base/errors.ts'
import { byteArray, fields, identifier } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/**
 * The data key (`identity/sealing.ts`), encrypted for one manager (`identity/node-encryption.ts`).
 */
export interface ManagerKey extends StoredObject {
  readonly box: Uint8Array
}

export const managerKeys: TableDefinition<ManagerKey, never> = {
  since: requiredFormat('managerKeys'),
  indexes: {},
  shape: fields({ id: identifier, box: byteArray }),
}

/** The error for a manager that has not received its key yet. */
export function noDataKeyError(): SwarmError {
  return new SwarmError(
    'UNAVAILABLE',
    "this node was promoted but has not received the swarm's data key from the leader yet, so it " +
      'cannot read service environments or secrets; try again, or use another manager',
  )
}
