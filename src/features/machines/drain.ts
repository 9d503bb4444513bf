/** Drains a node before it is removed, and finds what the swarm would lose with it. */
import type { DrainJson } from '../../api/nodes/drain-json.ts'
import { nameList, pluralise } from '../../base/wording.ts'
import { updateNode } from '../../client/node-changes.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { mountsWithData } from '../../control/model/task-volumes.ts'
import { VOLUMES_LABEL } from '../../store/specs/service-labels.ts'
import type { Reporter } from './progress.ts'
import { waitUntilClear } from './waiting.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'

const ENDED_STATES = new Set(['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'])

/** Daemons before 0.3.0 omit `SkeinDrain`. */
type DrainedNode = NodeJson & { readonly SkeinDrain?: DrainJson }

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
  const running =
    node.SkeinDrain?.Tasks ?? own.filter(({ Status }) => !ENDED_STATES.has(Status.State)).length
  // A node that is down cannot report that its tasks have stopped.
  if (running > 0 && node.Status.State !== 'down') {
    const [wait] = node.SkeinDrain?.Waiting ?? []
    return `${pluralise(running, 'task')} to stop${wait ? ` (${wait.Name}: ${wait.Reason})` : ''}`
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

/**
 * Describes each replica that would have to continue without its volumes: it ran on the node, and
 * does not run on another one yet.
 * @param willDrain whether volumes with `skein.volumes=move` get the chance to move
 */
export async function strandedData(
  api: SwarmApi,
  nodeId: string,
  { willDrain }: { readonly willDrain: boolean },
): Promise<readonly string[]> {
  const services = new Map((await api.services()).map(({ ID, Spec }) => [ID, Spec]))
  return [...Map.groupBy(await api.tasks(), slotOf).values()].flatMap((tasks) => {
    const task = tasks.findLast(({ NodeID }) => NodeID === nodeId)
    const hasMoved = tasks.some(
      ({ NodeID, Status }) => NodeID !== nodeId && Status.State === 'running',
    )
    const service = services.get(task?.ServiceID ?? '')
    if (task?.Slot === undefined || service === undefined || hasMoved) return []
    const volumes = nameList(mountsWithData(task.Spec).map(({ Source }) => Source ?? ''))
    const { onDrain } = dataPolicy(service)
    if (volumes === '' || (onDrain === 'move' && willDrain)) return []
    const fate = onDrain === 'wait' ? 'cannot run' : 'will start on another node'
    const advice = willDrain ? ` To take it along, first set the label ${VOLUMES_LABEL}=move.` : ''
    return `${service.Name}.${task.Slot} ${fate} without the data in ${volumes}.${advice}`
  })
}
