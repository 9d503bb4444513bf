/** The mesh methods that carry measurements. A worker's response is not trusted. */
import * as z from 'zod'
import { FIGURES, GROUPINGS, RESOLUTIONS } from './interfaces.ts'
import type { HistoryQuery, NodeHistory, NodeReading } from './interfaces.ts'
import { SwarmError } from '../../base/errors.ts'
import { SERIES_MAX } from './history.ts'
import {
  absentOr,
  bytes,
  meshMethod,
  unboundedList,
  type ResponseOf,
} from '../../base/mesh-method.ts'

const POINTS_MAX = Math.max(...RESOLUTIONS.map(({ points }) => points))

const amount = (): z.ZodNumber => z.number().nonnegative()
const identifier = (): z.ZodString => z.string().min(1).max(64)

function readingSchema(): z.ZodType<NodeReading> {
  const usage = z.object({
    cpuNs: amount(),
    memoryBytes: amount(),
    memoryLimitBytes: amount(),
    receivedBytes: amount(),
    sentBytes: amount(),
    readBytes: amount(),
    writtenBytes: amount(),
  })
  const host = { processors: amount().int(), diskUsedBytes: amount(), diskSizeBytes: amount() }
  const names = { id: identifier(), name: z.string(), slot: z.string(), serviceId: z.string() }
  return z.object({
    atMs: amount(),
    host: absentOr(usage.extend(host)),
    containers: unboundedList(usage.extend({ ...names, ageMs: absentOr(amount()) })),
  })
}

export const READ_METHOD = meshMethod({
  name: 'usage.read',
  callers: 'managers',
  request: () => z.object({ serviceIds: absentOr(unboundedList(identifier())) }),
  response: readingSchema,
})

export const HISTORY_METHOD = meshMethod({
  name: 'usage.history',
  callers: 'managers',
  request: () =>
    z.object({
      by: z.enum(GROUPINGS),
      stepMinutes: amount().int(),
      points: amount().int().max(POINTS_MAX),
      serviceIds: absentOr(unboundedList(identifier())),
    }),
  response: () => {
    const totals = z.object({
      ReceivedBytes: amount(),
      SentBytes: amount(),
      ReadBytes: amount(),
      WrittenBytes: amount(),
    })
    const series = z.object({ serviceId: z.string(), name: z.string(), values: bytes(), totals })
    return z.object({ series: z.array(series).max(SERIES_MAX), isComplete: z.boolean() })
  },
})

/** A history in which each series' values are bytes. Every supported platform is little-endian. */
type EncodedHistory = ResponseOf<typeof HISTORY_METHOD>

export function encodeHistory({ series, isComplete }: NodeHistory): EncodedHistory {
  const encoded = series.map((one) => ({ ...one, values: new Uint8Array(one.values.buffer) }))
  return { series: encoded, isComplete }
}

export function decodeHistory(
  { series, isComplete }: EncodedHistory,
  { points }: HistoryQuery,
): NodeHistory {
  const sizeBytes = points * FIGURES.length * Float32Array.BYTES_PER_ELEMENT
  if (series.some(({ values }) => values.length !== sizeBytes)) {
    throw new SwarmError('INVALID_ARGUMENT', 'usage message: has the wrong size')
  }
  // The bytes are copied because they may not be aligned in the message's buffer.
  const decoded = series.map((one) => ({
    ...one,
    values: new Float32Array(Uint8Array.from(one.values).buffer),
  }))
  return { series: decoded, isComplete }
}
