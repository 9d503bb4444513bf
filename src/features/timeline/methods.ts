import * as z from 'zod'
import { absentOr, meshMethod, unboundedList } from '../../base/mesh-method.ts'

/** The end of the year 9999. Times up to twice as large can still be formatted. */
const TIME_MS_MAX = 253_402_300_799_999

/** An entry, in a file or on the wire. */
export const entrySchema = (() =>
  z.object({
    /** A shared entry has the same ID on every node. A later line with an ID replaces the first. */
    id: z.string().max(200),
    atMs: time(),
    kind: z.string().max(100),
    severity: z.enum(['info', 'warning', 'critical']),
    /** Empty, like `subject`, if the entry is about the node that recorded it. */
    subjectId: z.string().max(400),
    subject: z.string().max(400),
    message: z.string().max(400),
    /** The kind of problem that began or ended. */
    problem: z.string().max(100).optional(),
    /** Set if the entry describes the swarm's state, which every manager records. */
    isShared: z.boolean().optional(),
    /** The number of occurrences, and the time from the first to the last, if there are several. */
    count: z.int().min(1).optional(),
    spanMs: time().optional(),
  })) satisfies () => z.ZodType

/** Asks a node for its own entries. */
export const READ_METHOD = meshMethod({
  name: 'timeline.read',
  callers: 'managers',
  request: () =>
    z.object({
      sinceMs: z.number(),
      untilMs: absentOr(z.number()),
      /** The caller's time, for a node whose clock is behind. */
      nowMs: time(),
      /** The node omits the oldest entries beyond this number. */
      limit: z.int().min(1),
    }),
  response: () =>
    z.object({
      entries: unboundedList(entrySchema().extend({ isUncertain: z.boolean().optional() })),
      warnings: z.array(z.string().max(2_000)).max(10),
      nowMs: time(),
    }),
})

function time() {
  return z.number().min(0).max(TIME_MS_MAX)
}
