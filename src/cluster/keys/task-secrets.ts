/**
 * Decrypts a task's sealed data on the node that runs it. The task carries keys that only this node
 * can decrypt, so the node reads everything it needs from its replica without contacting a manager.
 */
import { inflateRawSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'
import { unseal } from '../../identity/sealing.ts'
import {
  ENVIRONMENT,
  REGISTRY_CREDENTIALS,
  VOLUME_OPTIONS,
} from '../../store/specs/sealed-parts.ts'
import type { SealedPart, Plaintext } from '../../store/specs/sealed-parts.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { ClusterKeys } from './cluster-keys.ts'

export const TASK_PURPOSE = 'skein key for a task'
export const SECRET_PURPOSE = 'skein secret'

type NodeKeys = Pick<ClusterKeys, 'unsealOwn'>

/**
 * Returns the decrypted environment of a task on this node.
 * @throws UNAVAILABLE if the node has not received the key yet; STORAGE_CORRUPT
 */
export function decryptEnvironment(
  task: Pick<Task, 'id' | 'spec' | 'environmentKey'>,
  keys: NodeKeys,
): readonly string[] {
  const { Env, SealedEnv } = task.spec.ContainerSpec
  if (SealedEnv === undefined) return Env ?? []
  const key = unsealTaskKey(task, task.environmentKey, { subject: 'its environment', keys })
  return decryptPart(ENVIRONMENT, SealedEnv, key) as readonly string[]
}

/**
 * Returns the mounts of a task on this node, with their volume options decrypted.
 * @throws UNAVAILABLE if the node has not received the key yet; STORAGE_CORRUPT
 */
export function decryptMounts(
  task: Pick<Task, 'id' | 'spec' | 'optionsKey'>,
  keys: NodeKeys,
): readonly MountSpec[] {
  const { ContainerSpec: container } = task.spec
  const { SealedOptions: sealed } = container
  if (sealed === undefined) return container.Mounts ?? []
  const key = unsealTaskKey(task, task.optionsKey, { subject: 'its volume options', keys })
  return VOLUME_OPTIONS.with(container, decryptPart(VOLUME_OPTIONS, sealed, key)).Mounts ?? []
}

/**
 * Returns the registry credentials for a task's image in `X-Registry-Auth` format, or undefined if
 * there are none or the key has not arrived yet. @throws STORAGE_CORRUPT
 */
export function decryptCredentials(
  task: Pick<Task, 'id' | 'spec' | 'accountKey'>,
  keys: NodeKeys,
): string | undefined {
  const { SealedAccount } = task.spec.ContainerSpec
  if (SealedAccount === undefined || task.accountKey === undefined) return undefined
  const key = unsealTaskKey(task, task.accountKey, { subject: 'its registry credentials', keys })
  return decryptPart(REGISTRY_CREDENTIALS, SealedAccount, key) as string
}

/**
 * Returns the decrypted content of a secret that a task on this node references.
 * @throws UNAVAILABLE if the node has not received the key yet; STORAGE_CORRUPT
 */
export function decryptSecretContent(
  task: Pick<Task, 'id' | 'secretKeys'>,
  secret: Pick<Secret, 'id' | 'spec' | 'box'>,
  keys: NodeKeys,
): Uint8Array {
  const subject = `secret "${secret.spec.Name}"`
  const key = unsealTaskKey(task, task.secretKeys?.[secret.id], { subject, keys })
  return unseal(key, SECRET_PURPOSE, secret.box)
}

/** Decrypts a key that a task carries for this node. */
function unsealTaskKey(
  task: Pick<Task, 'id'>,
  ciphertext: string | undefined,
  { subject, keys }: { readonly subject: string; readonly keys: NodeKeys },
): Uint8Array {
  if (ciphertext === undefined) {
    const message = `task ${task.id}: waiting for a manager to provide the key for ${subject}`
    throw new SwarmError('UNAVAILABLE', message)
  }
  return keys.unsealOwn(TASK_PURPOSE, new Uint8Array(Buffer.from(ciphertext, 'base64')))
}

/** Returns the ID of the key that decrypts a sealed part. */
export function keyIdOf(sealed: string): string {
  return sealed.slice(0, IDENTIFIER_DIGITS)
}

/** Decrypts a part that `sealed-specs.ts` sealed. @throws STORAGE_CORRUPT */
export function decryptPart({ purpose }: SealedPart, sealed: string, key: Uint8Array): Plaintext {
  const ciphertext = new Uint8Array(Buffer.from(sealed.slice(IDENTIFIER_DIGITS + 1), 'base64'))
  const plain = inflateRawSync(unseal(key, purpose, ciphertext))
  return JSON.parse(plain.toString('utf8')) as Plaintext
}
