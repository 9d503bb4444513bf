import * as z from 'zod'
import { absentOr, ignored, meshMethod } from '../../base/mesh-method.ts'

/** Posts a message for a manager that cannot reach the receiver. Returns any error response. */
export const POST_METHOD = meshMethod({
  name: 'alerts.post',
  callers: 'managers',
  request: () =>
    z.object({
      webhookId: z.string().min(1).max(64),
      message: z.object({
        notices: z.array(notice()),
        dropped: z.int().min(0),
        reporter: z.string(),
      }),
    }),
  response: () => absentOr(z.object({ status: z.int().min(0), retryAfterMs: z.int().min(0) })),
})

/** Asks the leader why the last delivery to each webhook failed. */
export const ERRORS_METHOD = meshMethod({
  name: 'alerts.errors',
  callers: 'managers',
  request: ignored,
  response: () => z.record(z.string(), z.string()),
})

function notice() {
  return z.object({
    id: z.string(),
    status: z.enum(['firing', 'resolved']),
    kind: z.string(),
    subjectId: z.string(),
    subject: z.string(),
    state: z.string(),
    reason: z.string(),
    advice: z.string(),
    startedAt: z.string(),
    endedAt: absentOr(z.string()),
  })
}
