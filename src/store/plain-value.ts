/**
 * Plain values are the only values that the replicated store may hold: null, booleans, finite
 * numbers, strings, byte arrays, arrays and records. Everything from the log or a snapshot passes
 * through here once and becomes a frozen copy, so that all replicas can hold exactly the same data.
 */
import { SwarmError } from '../base/errors.ts'

/** Maximum nesting depth of a stored value. Docker's specs need about ten levels. */
const PLAIN_DEPTH_MAX = 40

/** A record with unknown fields. */
export type PlainRecord = Readonly<Record<string, unknown>>

/** Whether `value` is an object other than an array or a byte array. */
export function isRecord(value: unknown): value is PlainRecord {
  return (
    typeof value === 'object' &&
    value !== null &&
    !Array.isArray(value) &&
    !ArrayBuffer.isView(value)
  )
}

/**
 * Returns a deeply frozen copy of `value` without undefined fields. Byte arrays are copied but
 * cannot be frozen. @throws INVALID_ARGUMENT if any part is not a plain value
 */
export function toPlain(value: unknown, depth = 0): unknown {
  if (depth > PLAIN_DEPTH_MAX) throw invalidValue(`nested deeper than ${PLAIN_DEPTH_MAX}`)
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value
  if (typeof value === 'number') {
    if (Number.isFinite(value)) return value
    throw invalidValue('a number is not finite')
  }
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (Array.isArray(value)) return Object.freeze(value.map((item) => toPlain(item, depth + 1)))
  if (isRecord(value)) return plainRecord(value, depth)
  throw invalidValue(`a ${typeof value} cannot be stored`)
}

function plainRecord(value: PlainRecord, depth: number): PlainRecord {
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype !== Object.prototype && prototype !== null)
    throw invalidValue('an object has a class')
  const copy: Record<string, unknown> = {}
  for (const key in value) {
    const field = value[key]
    if (key === '__proto__') throw invalidValue('a field is named __proto__')
    if (field !== undefined) copy[key] = toPlain(field, depth + 1)
  }
  return Object.freeze(copy)
}

function invalidValue(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `stored value: ${reason}`)
}
