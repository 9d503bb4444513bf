/**
 * What is sealed for tasks, and how a task's own node opens it: by keys that the task carries for
 * this node alone. So a node reads what its tasks need from its replica, without asking anybody.
 */
import { inflateRawSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'
import { unseal } from '../../identity/sealing.ts'
import { ENVIRONMENT, REGISTRY_ACCOUNT, VOLUME_OPTIONS } from '../../store/specs/sealed-parts.ts'
import type { Part, Plain } from '../../store/specs/sealed-parts.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { ClusterKeys } from './cluster-keys.ts'

export const TASK_PURPOSE = 'skein key for a task'
export const SECRET_PURPOSE = 'skein secret'

type OwnKeys = Pick<ClusterKeys, 'openOwn'>

/**
 * The environment of a task on its own node.
 * @throws UNAVAILABLE the node has not been given its key yet; STORAGE_CORRUPT
 */
export function environmentOf(
  task: Pick<Task, 'id' | 'spec' | 'environmentKey'>,
  keys: OwnKeys,
): readonly string[] {
  const { Env, SealedEnv } = task.spec.ContainerSpec
  if (SealedEnv === undefined) return Env ?? []
  const key = taskKeyOf(task, task.environmentKey, { of: 'its environment', keys })
  return openBox(ENVIRONMENT, SealedEnv, key) as readonly string[]
}

/**
 * The mounts of a task on its own node, with the options of volumes.
 * @throws UNAVAILABLE the node has not been given their key yet; STORAGE_CORRUPT
 */
export function mountsOf(
  task: Pick<Task, 'id' | 'spec' | 'optionsKey'>,
  keys: OwnKeys,
): readonly MountSpec[] {
  const { ContainerSpec: container } = task.spec
  const { SealedOptions: sealed } = container
  if (sealed === undefined) return container.Mounts ?? []
  const key = taskKeyOf(task, task.optionsKey, { of: 'the options of its volumes', keys })
  return VOLUME_OPTIONS.with(container, openBox(VOLUME_OPTIONS, sealed, key)).Mounts ?? []
}

/**
 * The account by which a task's own node pulls its image, as `X-Registry-Auth` has it; undefined:
 * it has none, or no key to it yet. @throws STORAGE_CORRUPT
 */
export function credentialsOf(
  task: Pick<Task, 'id' | 'spec' | 'accountKey'>,
  keys: OwnKeys,
): string | undefined {
  const { SealedAccount } = task.spec.ContainerSpec
  if (SealedAccount === undefined || task.accountKey === undefined) return undefined
  const key = taskKeyOf(task, task.accountKey, { of: 'its account', keys })
  return openBox(REGISTRY_ACCOUNT, SealedAccount, key) as string
}

/**
 * The content of a secret that a task names, on the task's own node.
 * @throws UNAVAILABLE the node has not been given its key yet; STORAGE_CORRUPT
 */
export function secretOf(
  task: Pick<Task, 'id' | 'secretKeys'>,
  secret: Pick<Secret, 'id' | 'spec' | 'box'>,
  keys: OwnKeys,
): Uint8Array {
  const of = `secret "${secret.spec.Name}"`
  const key = taskKeyOf(task, task.secretKeys?.[secret.id], { of, keys })
  return unseal(key, SECRET_PURPOSE, secret.box)
}

/** What `box` of a task holds for this node. */
function taskKeyOf(
  task: Pick<Task, 'id'>,
  box: string | undefined,
  { of, keys }: { readonly of: string; readonly keys: OwnKeys },
): Uint8Array {
  if (box === undefined) {
    const message = `task ${task.id}: waits for the key of ${of}, which a manager gives`
    throw new SwarmError('UNAVAILABLE', message)
  }
  return keys.openOwn(TASK_PURPOSE, new Uint8Array(Buffer.from(box, 'base64')))
}

/** The id of the key that opens a part's box. */
export function keyIdOf(sealed: string): string {
  return sealed.slice(0, IDENTIFIER_DIGITS)
}

/** Reverses what `sealed-specs.ts` does. @throws STORAGE_CORRUPT */
export function openBox({ purpose }: Part, sealed: string, key: Uint8Array): Plain {
  const box = new Uint8Array(Buffer.from(sealed.slice(IDENTIFIER_DIGITS + 1), 'base64'))
  const plain = inflateRawSync(unseal(key, purpose, box))
  return JSON.parse(plain.toString('utf8')) as Plain
}
