/** Carries out an action with the code that its command uses. */
import * as z from 'zod'
import { redactError } from '../../../api/access/reader-view.ts'
import { revokeNode, setNodeRole, updateNode } from '../../../client/node-changes.ts'
import { nextForceUpdate, scaleService } from '../../../client/service-changes.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { TaskSpec } from '../../../store/specs/spec.ts'
import { argumentsFor, type Action, type ActionResult } from '../actions.ts'
import { isRemoval, remove, type Removal } from './removals.ts'
import type { Session } from './sessions.ts'

const text = z.string().min(1, 'must not be empty')
const onService = { service: text }
const onNode = { node: text }

export const actionSchema: z.ZodType<Action> = z.discriminatedUnion('type', [
  z.strictObject({ type: z.literal('scale'), ...onService, replicas: z.int().min(0) }),
  z.strictObject({ type: z.literal('set-image'), ...onService, image: text }),
  z.strictObject({ type: z.literal('restart'), ...onService }),
  z.strictObject({ type: z.literal('run-job'), ...onService }),
  z.strictObject({ type: z.literal('roll-back'), ...onService }),
  z.strictObject({ type: z.literal('promote-update'), ...onService }),
  z.strictObject({ type: z.literal('remove-service'), ...onService }),
  z.strictObject({ type: z.literal('remove-stack'), stack: text }),
  z.strictObject({ type: z.literal('remove-volume'), ...onNode, volume: text }),
  z.strictObject({
    type: z.literal('set-availability'),
    ...onNode,
    availability: z.enum(['active', 'pause', 'drain']),
  }),
  z.strictObject({
    type: z.literal('add-label'),
    ...onNode,
    key: text.regex(/^[^=]*$/, 'must not contain "="'),
    value: z.string(),
  }),
  z.strictObject({ type: z.literal('remove-label'), ...onNode, key: text }),
  z.strictObject({ type: z.literal('promote'), ...onNode }),
  z.strictObject({ type: z.literal('demote'), ...onNode }),
  z.strictObject({ type: z.literal('revoke'), ...onNode }),
])

/** Resolves once the swarm has accepted the change, like a command with `--detach`. */
export async function performAction(session: Session, action: Action): Promise<ActionResult> {
  const command = argumentsFor(action).slice(0, 2).join(' ')
  const api = new SwarmApi(session.writer(command))
  const notes = await (isRemoval(action) ? remove(api, action, session.clock) : apply(api, action))
  return { Notes: notes.map(redactError) }
}

async function apply(api: SwarmApi, action: Exclude<Action, Removal>): Promise<readonly string[]> {
  switch (action.type) {
    case 'scale':
      return (await scaleService(api, action.service, action.replicas)).Warnings
    case 'set-image':
      return updateTemplate(api, action.service, ({ ContainerSpec: container }) => ({
        ContainerSpec: { ...container, Image: action.image },
      }))
    case 'restart':
      return updateTemplate(api, action.service, ({ ForceUpdate: count = 0 }) => ({
        ForceUpdate: nextForceUpdate(count),
      }))
    case 'run-job':
      return (await rerunJob(api, action.service)).Warnings ?? []
    case 'roll-back':
      return (await api.rollBackService(await api.service(action.service))).Warnings ?? []
    case 'promote-update':
      await api.client.request('POST /skein/services/{id}/promote', {
        parameters: { id: action.service },
      })
      return []
    case 'set-availability':
      await updateNode(api, action.node, { availability: action.availability })
      return []
    case 'add-label':
      await updateNode(api, action.node, { addedLabels: [[action.key, action.value]] })
      return []
    case 'remove-label':
      await updateNode(api, action.node, { removedLabels: [action.key] })
      return []
    case 'promote':
      return [await setNodeRole(api, action.node, 'manager')]
    case 'demote':
      return [await setNodeRole(api, action.node, 'worker')]
    case 'revoke':
      return [await revokeNode(api, action.node, { isForced: false })]
    default:
      return action satisfies never
  }
}

/** Returns the daemon's warnings. */
async function updateTemplate(
  api: SwarmApi,
  name: string,
  change: (template: TaskSpec) => Partial<TaskSpec>,
): Promise<readonly string[]> {
  const service = await api.service(name)
  const { TaskTemplate: template } = service.Spec
  const spec = { ...service.Spec, TaskTemplate: { ...template, ...change(template) } }
  return (await api.updateService(service, spec)).Warnings ?? []
}

function rerunJob({ client }: SwarmApi, id: string) {
  return client.request('POST /skein/services/{id}/run', {
    parameters: { id },
    query: { replace: 'true' },
  })
}
