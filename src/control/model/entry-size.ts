/**
 * Estimates the size of objects in a log entry, and limits the size of the specs that users submit.
 *
 * An entry holds 1.5 MiB. A spec is written more than once: each task carries a copy of its
 * service's spec, and older daemons write a service together with its previous spec.
 * {@link SPEC_BYTES_MAX} lets these three copies fit in one entry.
 */
import { SwarmError } from '../../base/errors.ts'
import { packedLength } from '../../store/message-pack.ts'
import type { PlainRecord } from '../../store/plain-value.ts'
import type { TableName, Tables } from '../../store/tables.ts'
import { secretsWithoutKeys, type Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_BYTES_MAX, type Action } from '../../store/transactions/transaction.ts'

/** @limit services Spec of a service, network, node or swarm. Every node stores a copy. */
export const SPEC_BYTES_MAX = 500_000

/**
 * How much an oversized spec that an older daemon accepted may grow in one update. This allows for
 * a new replica count or an image digest.
 */
const SPEC_GROWTH_BYTES_MAX = 1_000

/**
 * Maximum size of a plan as measured by {@link estimateBytes}: one entry, less the transaction's
 * own fields.
 */
export const PLAN_BYTES_MAX = TRANSACTION_BYTES_MAX - 1_024

/** Upper bound on the overhead of an action: type, table and version. */
const ACTION_BYTES = 64

/** Upper bound on the size of one sealed key, which a task receives when it is assigned. */
const TASK_KEY_BYTES = 192

/**
 * Upper bound on the overhead of one field: the length prefixes of its name and value. It also
 * covers the value itself if that is a number.
 */
const HEADER_BYTES = 10

/** Shorter strings, such as IDs, are not measured. UTF-8 needs at most 3 bytes per code unit. */
const SHORT_TEXT_LENGTH = 32

/**
 * Returns `object` in the form used in an action, without the fields that the state machine sets.
 */
export function toDraft(object: Tables[TableName]): object {
  // Undefined fields are not encoded, and a spread copies a task much faster than a rest pattern.
  if ('desiredState' in object) return { ...object, meta: undefined }
  const { meta: _meta, ...draft } = object
  if (!('previousSpec' in draft)) return draft
  const { previousSpec: _previousSpec, ...rest } = draft
  return rest
}

/**
 * Returns an action that stores a changed copy of an object, unless the object has changed since it
 * was read. The state machine sets a service's previous spec, which could overflow the entry.
 */
export function updateAction<T extends TableName>(table: T, object: Tables[T]): Action {
  // A table's draft always matches one member of the union.
  return { type: 'update', table, object: toDraft(object), version: object.meta.version } as Action
}

/** Caches the encoded sizes of specs, ports and networks, which many objects share. */
const ENCODED_LENGTHS = new WeakMap<object, number>()

/** Returns a close upper bound on the size of an action that writes `object`. */
export function estimateBytes(object: Tables[TableName]): number {
  let sizeBytes = ACTION_BYTES + ('desiredState' in object ? keyBytes(object) : 0)
  const fields: object = object
  for (const name in fields) {
    if (name === 'meta' || name === 'previousSpec') continue
    sizeBytes += HEADER_BYTES + name.length + encodedLength((fields as PlainRecord)[name])
  }
  return sizeBytes
}

/** Returns the total size of the sealed keys that the task has not yet received. */
function keyBytes(task: Task): number {
  const { spec, environmentKey, accountKey } = task
  const hasCredentials = spec.ContainerSpec.SealedAccount !== undefined
  const keys =
    (environmentKey === undefined ? 1 : 0) +
    (hasCredentials && accountKey === undefined ? 1 : 0) +
    (spec.ContainerSpec.Secrets === undefined ? 0 : secretsWithoutKeys(task).length)
  return keys * TASK_KEY_BYTES
}

function encodedLength(value: unknown): number {
  if (typeof value === 'string') {
    return value.length <= SHORT_TEXT_LENGTH ? 3 * value.length : Buffer.byteLength(value)
  }
  if (typeof value !== 'object' || value === null) return 0
  const cached = ENCODED_LENGTHS.get(value)
  if (cached !== undefined) return cached
  const length = packedLength(value)
  ENCODED_LENGTHS.set(value, length)
  return length
}

/**
 * Returns an error message if an object of this size (see {@link estimateBytes}) does not fit in an
 * entry.
 */
export function sizeProblem(sizeBytes: number): string | undefined {
  if (sizeBytes <= PLAN_BYTES_MAX) return undefined
  return `too large to be stored: ${formatKb(sizeBytes)}, the limit is ${formatKb(PLAN_BYTES_MAX)}`
}

/**
 * Rejects an oversized spec. `stored` is the spec that it replaces.
 * @throws INVALID_ARGUMENT
 */
export function assertSpecSize(subject: string, spec: object, stored?: object): void {
  const bytes = packedLength(spec)
  if (bytes <= SPEC_BYTES_MAX) return
  if (stored !== undefined && bytes <= packedLength(stored) + SPEC_GROWTH_BYTES_MAX) return
  const problem = `spec is ${formatKb(bytes)}, the limit is ${formatKb(SPEC_BYTES_MAX)}`
  const advice = 'every node keeps a copy, so put large values into files'
  throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${problem}; ${advice}`)
}

/**
 * Formats a size in KB. It is rounded up, so that a size over the limit is never displayed as equal
 * to the limit.
 */
export function formatKb(bytes: number): string {
  return `${Math.ceil(bytes / 1_000)} KB`
}
