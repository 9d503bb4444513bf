/** Finds out on a manager which user a service's image runs as, for the rule `root-user`. */
import { Readable } from 'node:stream'
import * as z from 'zod'
import { deadline } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { requireManager } from '../access/manager.ts'
import { readBody } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'

const INSPECT_TIMEOUT_MS = 3000

const inspected = z.object({ Config: z.object({ User: z.string() }) })

/**
 * Returns undefined if the user is unknown. Not every manager has a service's image, so this may
 * ask a node that runs it. Otherwise an update could stop a task that no node will replace.
 */
export async function findImageUser(
  components: ApiComponents,
  { Name, TaskTemplate }: ServiceSpec,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { Image, User } = TaskTemplate.ContainerSpec
  if (User) return undefined
  const local = await components.imageCommands.inspect(Image)
  if (local !== undefined) return local.config.User ?? ''
  const { store, nodeId } = requireManager(components)
  const task = store
    .find('services', 'name', Name)
    .flatMap(({ id }) => store.find('tasks', 'serviceId', id))
    .filter((other) => other.status.state === 'running' && other.nodeId !== nodeId)
    .filter((other) => store.get('nodes', other.nodeId)?.status.state === 'ready')
    .find(({ spec }) => spec.ContainerSpec.Image === Image && !spec.ContainerSpec.User)
  return task && (await inspectUser(components, task, signal))
}

/** A false answer admits nothing, because each node checks its own tasks. */
async function inspectUser(
  { remoteContainers, clock, log }: ApiComponents,
  { id, nodeId }: Task,
  signal: AbortSignal,
): Promise<string | undefined> {
  using limit = deadline(clock, INSPECT_TIMEOUT_MS, `container ${id}`, signal)
  try {
    const reply = await remoteContainers?.forward(nodeId, {
      method: 'GET',
      path: `/containers/${id}/json`,
      headers: {},
      body: Readable.from([]),
      caller: { user: 'policy', access: 'read' },
      signal: limit.signal,
    })
    if (reply?.type !== 'bytes') return undefined
    const text = Buffer.from(await readBody(Readable.from(reply.chunks ?? []))).toString()
    return inspected.safeParse(JSON.parse(text)).data?.Config.User
  } catch (error) {
    if (!isSwarmError(error) && !(error instanceof SyntaxError) && !limit.signal.aborted)
      throw error
    log.debug({ task: id, err: error }, 'cannot ask a node for the user of its task')
    return undefined
  }
}
