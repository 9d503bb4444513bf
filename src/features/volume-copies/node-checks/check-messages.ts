/** The requests and answers of the checks in `control/node-checks.ts`. */
import * as z from 'zod'
import type { TaskQuery } from '../../../control/node-checks.ts'
import { bodyDecoder } from '../../../image/peers/peer-body.ts'
import type { Service } from '../../../store/tables/services.ts'
import type { Task } from '../../../store/tables/tasks.ts'

/** The most containers that an answer lists. Standalone containers come first. */
export const CONTAINERS_MAX = 100

const id = z.string().max(64)
const count = z.int().min(0)

const schemas = {
  request: z.discriminatedUnion('type', [
    z.object({
      type: z.literal('task'),
      /** The manager's position in the log. The node reads the service from its own replica. */
      index: count,
      serviceId: id,
      specVersion: count,
      slot: count,
      /** The keys that the task would carry, sealed for the node. */
      keys: z.object({
        accountKey: z.string().exactOptional(),
        optionsKey: z.string().exactOptional(),
      }),
      /** Whether the store assigns a copy of the image to the node, so that peers will serve it. */
      mayFetch: z.boolean(),
    }),
    z.object({ type: z.literal('volumes'), names: z.array(z.string()).readonly() }),
  ]),
  verdict: z.discriminatedUnion('type', [
    z.object({ type: z.literal('accepted') }),
    z.object({ type: z.literal('lacks-image') }),
    z.object({ type: z.literal('rejected'), reason: z.string() }),
  ]),
  volumeUse: z.object({
    containers: z.array(z.object({ id, name: z.string() })).max(CONTAINERS_MAX),
    freeBytes: count,
  }),
}

export type Message<Name extends keyof typeof schemas> = z.infer<(typeof schemas)[Name]>
export type TaskRequest = Extract<Message<'request'>, { type: 'task' }>

/** @throws INVALID_ARGUMENT */
export const decodeMessage = bodyDecoder(schemas)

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
