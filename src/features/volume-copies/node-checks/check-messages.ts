/** The requests and answers of the checks in `control/transfers/interfaces.ts`. */
import * as z from 'zod'
import type { TaskQuery, VolumeUse } from '../../../control/transfers/interfaces.ts'
import type { Service } from '../../../store/tables/services.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { HeaderOf } from '../../../base/mesh-method.ts'
import { count, id, type CHECK_STREAM } from '../methods.ts'

/** The most containers that an answer lists. Standalone containers come first. */
export const CONTAINERS_MAX = 100

export const verdictAnswer = (): z.ZodType<Verdict> =>
  z.discriminatedUnion('type', [
    z.object({ type: z.literal('accepted') }),
    z.object({ type: z.literal('lacks-image') }),
    z.object({ type: z.literal('rejected'), reason: z.string() }),
  ])

export const volumeUseAnswer = (): z.ZodType<VolumeUse> =>
  z.object({
    containers: z.array(z.object({ id: id(), name: z.string() })).max(CONTAINERS_MAX),
    freeBytes: count(),
  })

export type Verdict =
  | { readonly type: 'accepted' | 'lacks-image' }
  | { readonly type: 'rejected'; readonly reason: string }
export type CheckRequest = HeaderOf<typeof CHECK_STREAM>
export type TaskRequest = Extract<CheckRequest, { type: 'task' }>

/** Returns the task that the query is about. It is never stored. */
export function trialTask(service: Service, { nodeId, serviceId, slot }: TaskQuery): Task {
  const { spec, specVersion, endpoint, meta } = service
  return {
    id: 'trial',
    serviceId,
    serviceName: spec.Name,
    slot,
    nodeId,
    spec: spec.TaskTemplate,
    specVersion,
    desiredState: 'running',
    status: { state: 'assigned', timestamp: '', message: '' },
    ports: endpoint?.ports ?? [],
    networks: endpoint?.networks ?? [],
    attempt: 0,
    meta,
  }
}
