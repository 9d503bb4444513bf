/**
 * Maintains the table of exposures. The record is written by the same entry that removes the other
 * evidence, such as a task, so neither a change of leader nor a crash can lose it.
 */
import { featuresAt } from '../features.ts'
import { SEALED_PARTS } from '../specs/sealed-parts.ts'
import type { ExposedSecret, Exposure } from '../tables/exposures.ts'
import type { Secret } from '../tables/secrets.ts'
import type { Task } from '../tables/tasks.ts'
import type { Staging } from './staging.ts'
import type { Action, Draft } from './transaction.ts'

/** The most secrets, and the most services, in a record. Beyond that, it becomes incomplete. */
export const EXPOSURES_MAX = 500

type Addition = Partial<Omit<Exposure, 'id' | 'meta'>>

/** Call it before the write is performed. */
export function recordExposure(staging: Staging, write: Extract<Action, { table: string }>): void {
  if (!featuresAt(staging.stamp.format).exposures) return
  if (write.type === 'remove') beforeRemoval(staging, write)
  else if (write.table === 'tasks') beforeTaskChange(staging, write.object)
  // A backup does not have its secret's name, and may outlive the secret.
  else if (write.table === 'backups' && write.object.secretKey !== '')
    exposeSecret(staging, write.object)
}

function beforeRemoval(staging: Staging, { table, id }: Extract<Action, { type: 'remove' }>): void {
  if (table === 'tasks') beforeTaskChange(staging, { id, nodeId: '' })
  else if (table === 'managerKeys') exposeEverything(staging, id)
  else if (table === 'nodes') removeRecord(staging, id)
}

/** `next` has no node if the task is being removed. */
function beforeTaskChange(staging: Staging, next: Pick<Task, 'id' | 'nodeId'>): void {
  const task = staging.get('tasks', next.id)
  if (task === undefined || task.nodeId === next.nodeId) return
  const secrets = grantedSecrets(task)
  const hasKey = SEALED_PARTS.some(({ taskKey }) => task[taskKey] !== undefined)
  if (hasKey || secrets.length > 0)
    add(staging, task.nodeId, { secrets, services: hasKey ? [task.serviceName] : [] })
}

function removeRecord(staging: Staging, id: string): void {
  if (staging.get('exposures', id) !== undefined) staging.remove('exposures', id, undefined)
}

/** Starts the records when a swarm switches to a format that has them. */
export function startExposures(staging: Staging): void {
  for (const { id } of staging.allStored('nodes'))
    add(staging, id, { incompleteBefore: staging.stamp.at })
  for (const backup of staging.allStored('backups')) exposeSecret(staging, backup)
}

export function exposeSecret(
  staging: Staging,
  { nodeId, secretId }: { readonly nodeId: string; readonly secretId: string },
): void {
  const secret = staging.get('secrets', secretId)
  if (secret !== undefined) add(staging, nodeId, { secrets: [entryOf(secret)] })
}

/** Returns the secrets whose keys the task carries for its node. */
export function grantedSecrets({ spec, secretKeys }: Task): ExposedSecret[] {
  if (secretKeys === undefined) return []
  return (spec.ContainerSpec.Secrets ?? [])
    .filter(({ SecretID }) => SecretID in secretKeys)
    .map(({ SecretID, SecretName }) => ({ id: SecretID, name: SecretName }))
}

function exposeEverything(staging: Staging, nodeId: string): void {
  add(staging, nodeId, {
    secrets: staging.allStored('secrets').map(entryOf),
    services: staging.allStored('services').map(({ spec }) => spec.Name),
    managerUntilIndex: staging.stamp.index,
  })
}

function entryOf({ id, spec, rotation }: Secret): ExposedSecret {
  return { id, name: rotation?.name ?? spec.Name }
}

/** Writes nothing if the record already has the addition. */
function add(staging: Staging, id: string, addition: Addition): void {
  if (staging.get('nodes', id) === undefined) return
  const stored = staging.get('exposures', id)
  const known = stored ?? { id, secrets: [], services: [] }
  const { secrets = [], services = [], ...marks } = addition
  const allSecrets = new Map([...known.secrets, ...secrets].map((secret) => [secret.id, secret]))
  const allServices = new Set([...known.services, ...services])
  const isNew = allSecrets.size + allServices.size > known.secrets.length + known.services.length
  if (!isNew && Object.keys(marks).length === 0) return
  const merged = { secrets: [...allSecrets.values()], services: [...allServices] }
  const draft = withinLimits(staging, { ...known, ...marks, ...merged })
  if (stored === undefined) staging.create('exposures', draft)
  else staging.write('exposures', draft, stored.meta)
}

function withinLimits(staging: Staging, draft: Draft<Exposure>): Draft<Exposure> {
  const exists = ({ id }: ExposedSecret): boolean => staging.get('secrets', id) !== undefined
  const wasRotated = ({ name }: ExposedSecret): boolean =>
    staging.stored('secrets', 'name', name)[0]?.rotation !== undefined
  const secrets = draft.secrets.filter((secret) => exists(secret) || !wasRotated(secret))
  if (Math.max(secrets.length, draft.services.length) <= EXPOSURES_MAX) return { ...draft, secrets }
  return {
    ...draft,
    secrets: truncate(secrets, exists),
    services: truncate(draft.services, (name) => {
      return staging.stored('services', 'name', name).length > 0
    }),
    incompleteBefore: staging.stamp.at,
  }
}

/** Drops the entries of removed objects first, and then the oldest ones. */
function truncate<T>(entries: readonly T[], exists: (entry: T) => boolean): T[] {
  const removed = entries.filter((entry) => !exists(entry))
  return [...removed, ...entries.filter(exists)].slice(-EXPOSURES_MAX)
}
