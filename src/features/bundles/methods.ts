import * as z from 'zod'
import { absentOr, bytes, ignored, meshMethod } from '../../base/mesh-method.ts'
import type { ResponseOf } from '../../base/mesh-method.ts'

/** Reads a piece of a file in a channel on a drive. The response is empty if it is missing. */
export const READ_METHOD = meshMethod({
  name: 'channels.read',
  callers: 'managers',
  request: () =>
    z.object({
      directory: z.string().startsWith('/'),
      name: z.string().regex(/^(?:skein-channel\.json|\w[\w.-]*-[\da-f]{12}\.skein(?:\.\d{3})?)$/),
      offset: z.int().min(0),
    }),
  response: () => absentOr(z.object({ data: bytes(), sizeBytes: z.int().min(0) })),
})

/** Asks the leader what it is doing for each channel, by ID. */
export const ACTIVITY_METHOD = meshMethod({
  name: 'channels.activity',
  callers: 'managers',
  request: ignored,
  response: () =>
    z.record(
      z.string(),
      z.object({
        check: absentOr(z.object({ atMs: z.number(), isOk: z.boolean(), message: z.string() })),
        progress: absentOr(
          z.object({
            status: z.string(),
            doneBytes: absentOr(z.number()),
            totalBytes: absentOr(z.number()),
            awaitsPromotion: absentOr(z.boolean()),
          }),
        ),
        warnings: z.array(z.string()).readonly(),
      }),
    ),
})

export type Activities = ResponseOf<typeof ACTIVITY_METHOD>
export type Activity = Activities[string]
