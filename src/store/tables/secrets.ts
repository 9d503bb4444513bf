/**
 * The table of secrets: small files for tasks that name them in their service's spec. Every node
 * has the box; managers can open it, and nodes that run such a task (`Task.secretKeys`).
 */
import { byteArray, fields, identifier, text } from '../transactions/shape.ts'
import type { SecretSpec } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/**
 * Where a secret's content stands in clear text on a manager. Proposing a new one seals it. No
 * encoder writes what stands under a symbol, so it appears neither in answers of the API, nor in
 * logs, nor in the swarm's log.
 */
export const CONTENT = Symbol('content of a secret')

/** A secret. Only its labels ever change. */
export interface Secret extends StoredObject {
  readonly spec: SecretSpec
  /** Which key of the table of keys opens the box. */
  readonly keyId: string
  /** The content, sealed. */
  readonly box: Uint8Array
  readonly [CONTENT]?: Uint8Array | undefined
}

export const secrets: TableDefinition<Secret, 'name'> = {
  since: requiredFormat('secrets'),
  indexes: { name: (secret) => secret.spec.Name },
  unique: {
    index: 'name',
    conflictMessage: (secret) => `secret ${secret.spec.Name} already exists`,
  },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text }),
    keyId: identifier,
    box: byteArray,
  }),
}
