/**
 * The table of exposures: what each node has been able to decrypt, for `skein node revoke`. A
 * record has its node's ID, and only adds to what that node's current tasks and role reveal. The
 * state machine maintains it (`transactions/record-exposure.ts`).
 */
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, listOf, maybe, natural, text } from '../transactions/shape.ts'

/** One version of a secret. The name finds a secret that was removed and created again. */
export interface ExposedSecret {
  readonly id: string
  readonly name: string
}

export interface Exposure extends StoredObject {
  /** Oldest first, as are the services. */
  readonly secrets: readonly ExposedSecret[]
  /** The names of the services whose environment, credentials or volume options it could read. */
  readonly services: readonly string[]
  /** The index of the entry that took the data key from the node. */
  readonly managerUntilIndex?: number
  /** Before this time (RFC 3339), the swarm kept no record, or entries have been dropped. */
  readonly incompleteBefore?: string
}

export const exposures: TableDefinition<Exposure, never> = {
  since: requiredFormat('exposures'),
  indexes: {},
  shape: fields({
    id: identifier,
    secrets: listOf(fields({ id: text, name: text })),
    services: listOf(text),
    managerUntilIndex: maybe(natural),
    incompleteBefore: maybe(text),
  }),
}
