/**
 * The table of keys: each encrypts something that stands sealed in another object, such as the
 * environment of a service, and is itself sealed under the data key, which only managers hold. So a
 * new data key changes these rows and nothing that users made.
 */
import { byteArray, fields, identifier, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** A key under the data key. */
export interface SealedKey extends StoredObject {
  readonly box: Uint8Array
  /** Which data key: `dataKeyFingerprint` of `identity/sealing.ts`. */
  readonly under: string
}

export const keys: TableDefinition<SealedKey, never> = {
  since: requiredFormat('sealedSpecs'),
  indexes: {},
  shape: fields({ id: identifier, box: byteArray, under: text }),
}
