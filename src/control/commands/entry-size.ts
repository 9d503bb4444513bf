/**
 * How many bytes of a log entry an object takes, and how large what users write may be.
 *
 * An entry holds 1.5 MiB. A spec is written more often than once: each task carries a copy of its
 * service's, and older daemons write a service together with its previous spec. With
 * {@link SPEC_BYTES_MAX} these three still share an entry.
 */
import { SwarmError } from '../../base/errors.ts'
import { packedLength } from '../../store/transactions/codec.ts'
import type { TableName, Tables } from '../../store/tables.ts'
import { missingSecrets } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_BYTES_MAX } from '../../store/transactions/transaction.ts'

/** Most bytes of a service's, node's, network's or swarm's spec, encoded: 500 KB. */
const SPEC_BYTES_MAX = 500_000

/**
 * How much a spec beyond the limit, which an older daemon took, may still grow in one update: by
 * a number of replicas or an image's digest.
 */
const SPEC_GROWTH_BYTES_MAX = 1_000

/** Most bytes of a plan, by {@link weightOf}: an entry's, but for the transaction's own members. */
export const PLAN_BYTES_MAX = TRANSACTION_BYTES_MAX - 1_024

/** More than stands around an object in its action: type, table, version. */
const ACTION_BYTES = 64

/** More than the key of what is sealed takes, which a task gets with its node. */
const TASK_KEY_BYTES = 192

/** More than stands around a name and before its value: their lengths, or the whole of a number. */
const HEADER_BYTES = 10

/** `object` as an action carries it: without what the state machine writes itself. */
export function draftOf(object: Tables[TableName]): object {
  const { meta: _meta, ...draft } = object
  if (!('previousSpec' in draft)) return draft
  const { previousSpec: _previousSpec, ...rest } = draft
  return rest
}

/** Specs, ports and networks are shared by many objects, and measured once. */
const LENGTHS = new WeakMap<object, number>()

/** Bytes of an action that writes `object`, or a few more. */
export function weightOf(object: Tables[TableName]): number {
  let weight = ACTION_BYTES + ('desiredState' in object ? keyBytes(object) : 0)
  for (const name of Object.keys(object)) {
    if (name === 'meta' || name === 'previousSpec') continue
    weight += HEADER_BYTES + name.length + lengthOf(Reflect.get(object, name))
  }
  return weight
}

/** Of the keys that a task may get still. */
function keyBytes(task: Task): number {
  const { spec, environmentKey, accountKey } = task
  const hasAccount = spec.ContainerSpec.SealedAccount !== undefined
  const keys =
    (environmentKey === undefined ? 1 : 0) +
    (hasAccount && accountKey === undefined ? 1 : 0) +
    missingSecrets(task).length
  return keys * TASK_KEY_BYTES
}

function lengthOf(value: unknown): number {
  if (typeof value === 'string') return Buffer.byteLength(value)
  if (typeof value !== 'object' || value === null) return 0
  const known = LENGTHS.get(value)
  if (known !== undefined) return known
  const length = packedLength(value)
  LENGTHS.set(value, length)
  return length
}

/** Why no entry holds an object of this {@link weightOf}; undefined: one does. */
export function sizeFault(weight: number): string | undefined {
  if (weight <= PLAN_BYTES_MAX) return undefined
  return `too large to be stored: ${kilobytes(weight)}, the limit is ${kilobytes(PLAN_BYTES_MAX)}`
}

/**
 * Refuses a spec that is too large; `stored` is the one that it replaces.
 * @throws INVALID_ARGUMENT
 */
export function assertSpecSize(subject: string, spec: object, stored?: object): void {
  const bytes = packedLength(spec)
  if (bytes <= SPEC_BYTES_MAX) return
  if (stored !== undefined && bytes <= packedLength(stored) + SPEC_GROWTH_BYTES_MAX) return
  const fault = `its spec takes ${kilobytes(bytes)}, the limit is ${kilobytes(SPEC_BYTES_MAX)}`
  const advice = 'every node keeps a copy, so put large values into files'
  throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${fault}; ${advice}`)
}

/** Rounded up, so that what is beyond a limit also looks so. */
function kilobytes(bytes: number): string {
  return `${Math.ceil(bytes / 1_000)} KB`
}
