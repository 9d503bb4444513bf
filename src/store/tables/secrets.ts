/**
 * The table of secrets: small files for the tasks whose service spec references them. Every node
 * has the ciphertext. Only managers and the nodes that run such a task (`Task.secretKeys`) can
 * decrypt it.
 */
import { byteArray, fields, identifier, text } from '../transactions/shape.ts'
import type { SecretSpec } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'
import { fileRotation, type FileRotation } from './file-rotation.ts'
import { noDataKeyError } from './manager-keys.ts'

/**
 * The property key under which a manager holds a secret's clear-text content. The content is sealed
 * when the new secret is proposed. Encoders skip symbol keys, so the content never appears in API
 * responses, daemon logs or the Raft log.
 */
export const CONTENT = Symbol('content of a secret')

/** Content that is encrypted with its own key. */
export interface SealedContent {
  /** ID of the row in the `keys` table that decrypts `box`. */
  readonly keyId: string
  /** The encrypted content. */
  readonly box: Uint8Array
  readonly [CONTENT]?: Uint8Array | undefined
}

/** Returns the fields of an object whose content is sealed when it is proposed. */
export function unsealed(content: Uint8Array): SealedContent {
  return { keyId: '', box: new Uint8Array(), [CONTENT]: content }
}

/**
 * Returns the content of an object that was read from the decrypted store.
 * @throws UNAVAILABLE while this manager lacks the data key
 */
export function sealedContent({ [CONTENT]: content }: SealedContent): Buffer {
  if (content === undefined) throw noDataKeyError()
  return Buffer.from(content)
}

/** A secret. Its content never changes. */
export interface Secret extends StoredObject, SealedContent {
  readonly spec: SecretSpec
  readonly rotation?: FileRotation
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
    rotation: fileRotation,
  }),
}
