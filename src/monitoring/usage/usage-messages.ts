/** Validates the mesh messages that carry measurements. A worker's response is not trusted. */
import { FIGURES, GROUPINGS, RESOLUTIONS, TOTALS } from './interfaces.ts'
import type { HistoryQuery, NodeHistory, NodeReading, Series } from './interfaces.ts'
import { SwarmError } from '../../base/errors.ts'
import { byteArray, fields, identifier, listOf } from '../../store/transactions/shape.ts'
import { maybe, natural, oneOf, text } from '../../store/transactions/shape.ts'
import type { Rule } from '../../store/transactions/shape.ts'
import { SERIES_MAX } from './history.ts'

const POINTS_MAX = Math.max(...RESOLUTIONS.map(({ points }) => points))

const amount: Rule = (value) =>
  Number.isFinite(value) && Number(value) >= 0 ? undefined : 'is not a non-negative number'

const USAGE = {
  cpuNs: amount,
  memoryBytes: amount,
  memoryLimitBytes: amount,
  receivedBytes: amount,
  sentBytes: amount,
  readBytes: amount,
  writtenBytes: amount,
}
const serviceIds = maybe(listOf(identifier))

const READING_REQUEST = fields({ serviceIds })
const READING = fields({
  atMs: amount,
  host: maybe(
    fields({ ...USAGE, processors: natural, diskUsedBytes: amount, diskSizeBytes: amount }),
  ),
  containers: listOf(
    fields({
      ...USAGE,
      id: identifier,
      ageMs: maybe(amount),
      name: text,
      slot: text,
      serviceId: text,
    }),
  ),
})
const HISTORY_QUERY = fields({
  by: oneOf(GROUPINGS),
  stepMinutes: natural,
  points: (value) => natural(value) ?? (Number(value) > POINTS_MAX ? 'is too large' : undefined),
  serviceIds,
})
const totals = fields(Object.fromEntries(Object.keys(TOTALS).map((name) => [name, amount])))
const HISTORY = fields({
  series: listOf(fields({ serviceId: text, name: text, values: byteArray, totals })),
})

/** A history in which each series' values are bytes. Every supported platform is little-endian. */
interface EncodedHistory extends Omit<NodeHistory, 'series'> {
  readonly series: readonly (Omit<Series, 'values'> & { readonly values: Uint8Array })[]
}

export function decodeServiceIds(body: unknown): readonly string[] | undefined {
  check(READING_REQUEST(body))
  return (body as Pick<HistoryQuery, 'serviceIds'>).serviceIds ?? undefined
}

export function decodeReading(body: unknown): NodeReading {
  check(READING(body))
  const { atMs, host, containers } = body as NodeReading
  return { atMs, host: host ?? undefined, containers }
}

export function decodeHistoryQuery(body: unknown): HistoryQuery {
  check(HISTORY_QUERY(body))
  return body as HistoryQuery
}

export function encodeHistory({ series, isComplete }: NodeHistory): EncodedHistory {
  const encoded = series.map((one) => ({ ...one, values: new Uint8Array(one.values.buffer) }))
  return { series: encoded, isComplete }
}

export function decodeHistory(body: unknown, { points }: HistoryQuery): NodeHistory {
  check(HISTORY(body))
  const { series, isComplete } = body as EncodedHistory
  const sizeBytes = points * FIGURES.length * Float32Array.BYTES_PER_ELEMENT
  if (series.length > SERIES_MAX || series.some(({ values }) => values.length !== sizeBytes)) {
    check('has the wrong size')
  }
  // The bytes are copied because they may not be aligned in the message's buffer.
  const decoded = series.map((one) => ({
    ...one,
    values: new Float32Array(Uint8Array.from(one.values).buffer),
  }))
  return { series: decoded, isComplete }
}

function check(problem: string | undefined): void {
  if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', `usage message: ${problem}`)
}
