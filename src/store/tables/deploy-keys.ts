/**
 * The table of deploy keys: named credentials that can deploy given stacks, and nothing else
 * (docs/internals/features.md#deploy-keys). A row holds only the hash of its secret.
 */
import { preconditionError } from '../../base/errors.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, listOf, record, text } from '../transactions/shape.ts'

/** @limit access Deploy keys. */
export const DEPLOY_KEYS_MAX = 200

export interface DeployKeySpec {
  readonly Name: string
  readonly Stacks: readonly string[]
  /** The exceptions that an administrator has granted, such as `port=443`. */
  readonly Allow: readonly string[]
}

export interface DeployKey extends StoredObject {
  readonly spec: DeployKeySpec
  /** The SHA-256 hash of the secret, in hexadecimal. */
  readonly hash: string
  /** The stack that owns each image repository in which this key has stored the first image. */
  readonly imageOwners: Readonly<Record<string, string>>
}

export const deployKeys: TableDefinition<DeployKey, 'name'> = {
  since: requiredFormat('deployKeys'),
  indexes: { name: (key) => key.spec.Name },
  unique: { index: 'name', conflictMessage: (key) => `key ${key.spec.Name} already exists` },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text, Stacks: listOf(text), Allow: listOf(text) }),
    hash: text,
    imageOwners: record,
  }),
  check({ written, allStored }) {
    const kept = allStored().filter(({ id }) => !written.has(id))
    const others = [...written.values()].filter((key) => key !== undefined)
    if (kept.length + others.length <= DEPLOY_KEYS_MAX) return
    throw preconditionError(
      `a swarm can have at most ${DEPLOY_KEYS_MAX} deploy keys; remove one with: skein key rm NAME`,
    )
  },
}

/** The caller for a key's requests. It has no access, except what the API's key gate admits. */
export function keyCaller({ id, spec }: Pick<DeployKey, 'id' | 'spec'>): {
  readonly user: string
  readonly access: 'none'
  readonly keyId: string
} {
  return { user: `key:${spec.Name}`, access: 'none', keyId: id }
}
