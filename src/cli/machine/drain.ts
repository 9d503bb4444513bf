/** Drains a node before it is removed, and finds what the swarm would lose with it. */
import { nameList, pluralise } from '../../base/wording.ts'
import { updateNode } from '../../client/node-changes.ts'
import { filterQuery } from '../../client/swarm-api.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import type { NodeJson, TaskJson } from '../../client/swarm-json.ts'
import { localMounts } from '../../control/volumes/task-volumes.ts'
import { VOLUMES_LABEL } from '../../store/specs/service-labels.ts'
import type { Reporter } from './progress.ts'
import { waitUntilClear } from './waiting.ts'

const ENDED_STATES = new Set(['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'])

/** The part of `SkeinDrain` that is read here. Daemons before 0.3.0 omit the field. */
interface DrainedNode extends NodeJson {
  readonly SkeinDrain?: {
    readonly Moving: readonly { readonly Name: string; readonly Message: string }[]
  }
}

/**
 * Drains the node, and waits until its tasks have stopped, its volumes have moved and the
 * replacements run. A replacement may still need the node, as the only source of its image.
 * @throws CommandError if time runs out
 */
export async function drainNode(
  api: SwarmApi,
  nodeId: string,
  { reporter, timeoutMs }: { readonly reporter: Reporter; readonly timeoutMs: number },
): Promise<void> {
  reporter.step('Draining the node')
  await updateNode(api, nodeId, { availability: 'drain' })
  const advice =
    'The node stays drained. Run the command again to keep waiting, or add --force to remove it now.'
  await waitUntilClear(reporter, () => drainObstacle(api, nodeId), { timeoutMs, advice })
}

async function drainObstacle(api: SwarmApi, nodeId: string): Promise<string | undefined> {
  const node: DrainedNode = await api.node(nodeId)
  const [move] = node.SkeinDrain?.Moving ?? []
  if (move !== undefined) return `the volumes of ${move.Name} to move: ${move.Message}`
  const own = await api.tasks(filterQuery({ node: [nodeId] }))
  const running = own.filter(({ Status }) => !ENDED_STATES.has(Status.State))
  // A node that is down cannot report that its tasks have stopped.
  if (running.length > 0 && node.Status.State !== 'down') {
    return `${pluralise(running.length, 'task')} to stop`
  }
  const slots = new Set(own.filter(({ Slot }) => Slot !== undefined).map(slotOf))
  if (slots.size === 0) return undefined
  const waiting = (await api.tasks()).find(
    (task) =>
      slots.has(slotOf(task)) &&
      ['ready', 'running'].includes(task.DesiredState) &&
      task.Status.State !== 'running' &&
      !ENDED_STATES.has(task.Status.State),
  )
  if (waiting === undefined) return undefined
  const { Spec: service } = await api.service(waiting.ServiceID)
  const { Err: problem } = waiting.Status
  return `${service.Name}.${waiting.Slot} to start on another node${problem ? `: ${problem}` : ''}`
}

function slotOf({ ServiceID, Slot }: TaskJson): string {
  return `${ServiceID}.${Slot}`
}

/** Describes each replica that would have to continue without its volumes. */
export async function strandedData(api: SwarmApi, nodeId: string): Promise<readonly string[]> {
  const services = new Map((await api.services()).map(({ ID, Spec }) => [ID, Spec]))
  const tasks = await api.tasks(filterQuery({ node: [nodeId], 'desired-state': ['running'] }))
  return tasks.flatMap(({ ServiceID, Slot, Spec }) => {
    const service = services.get(ServiceID)
    const volumes = localMounts(Spec).map(({ Source }) => Source ?? '')
    if (service === undefined || Slot === undefined || volumes.length === 0) return []
    const policy = service.Labels?.[VOLUMES_LABEL]
    if (policy === 'move') return []
    const fate = policy === 'pin' ? 'cannot run' : 'will start on another node'
    const advice = `To take it along, first set the label ${VOLUMES_LABEL}=move.`
    return `${service.Name}.${Slot} ${fate} without the data in ${nameList(volumes)}. ${advice}`
  })
}
