/**
 * The table of keys. Each key encrypts a sealed value in another object, such as a service's
 * environment, and is itself sealed under the data key that only managers hold. Rotating the data
 * key therefore only changes these rows, not the objects that users created.
 */
import { byteArray, fields, identifier, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** A key that is sealed under the data key. */
export interface SealedKey extends StoredObject {
  readonly box: Uint8Array
  /**
   * The fingerprint of the data key that encrypts `box` (`dataKeyFingerprint` in
   * `identity/sealing.ts`).
   */
  readonly under: string
}

export const keys: TableDefinition<SealedKey, never> = {
  since: requiredFormat('sealedSpecs'),
  indexes: {},
  shape: fields({ id: identifier, box: byteArray, under: text }),
}
