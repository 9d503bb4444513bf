import * as z from 'zod'
import { meshStream } from '../../base/mesh-method.ts'

export const objectId = (): z.ZodString => z.string().regex(/^[0-9a-z]{1,32}$/)

/** Traces tasks on another node. `trace-protocol.ts` describes the stream. */
export const TRACE_METHOD = meshStream({
  name: 'agent.trace',
  callers: 'managers',
  header: () => z.union([z.object({ serviceId: objectId() }), z.object({ taskId: objectId() })]),
})
