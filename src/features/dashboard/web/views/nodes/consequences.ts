/** Says what an action on a node will do, for its confirmation. */
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { pluralise } from '../../../../../base/wording.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { currentTasks } from './node-facts.ts'

type Swarm = Pick<SwarmState, 'nodes' | 'services' | 'tasks'>

/** Describes what becomes of the node's tasks when it is drained or removed. */
export function evictionText(node: NodeSummary, swarm: Swarm): string {
  const tasks = currentTasks(swarm).filter(({ NodeID }) => NodeID === node.ID)
  if (tasks.length === 0) return 'It runs no tasks, so nothing has to move.'
  const global = tasks.filter(({ ServiceID }) =>
    swarm.services.get(ServiceID)?.Mode.startsWith('global'),
  )
  const moving = tasks.length - global.length
  const hasTarget = others(node, swarm).some(({ State, Availability }) => {
    return State === 'ready' && Availability === 'active'
  })
  const fate = hasTarget
    ? 'will move to other nodes if constraints and resources allow. By default, volumes stay.'
    : 'will stop and stay pending, because no other node is ready and active.'
  const sentences = [
    moving > 0 && `${pluralise(moving, 'task')} ${fate}`,
    global.length > 0 && `${pluralise(global.length, 'global task')} will stop.`,
  ]
  return sentences.filter(Boolean).join(' ')
}

/** Describes the quorum once the node has become a manager, or has stopped being one. */
export function quorumText(
  node: NodeSummary,
  change: 'joins' | 'leaves',
  swarm: Pick<Swarm, 'nodes'>,
): string {
  if (change === 'joins' && node.State !== 'ready') {
    return 'The node is not ready, so it gets its vote only when it is back.'
  }
  const rest = others(node, swarm).filter(({ Role }) => Role === 'manager')
  const managers = change === 'joins' ? [...rest, node] : rest
  const quorum = Math.floor(managers.length / 2) + 1
  const up = managers.filter(({ State }) => State === 'ready').length
  const spare = up - quorum
  const size = pluralise(managers.length, 'manager')
  const count = `The swarm will have ${size}, with a quorum of ${quorum}.`
  if (spare < 0) {
    const shortage = `Only ${up} of them ${up === 1 ? 'is' : 'are'} up`
    return `${count} ${shortage}, so the node keeps its vote until more are back.`
  }
  const margin =
    spare === 0
      ? 'If one manager fails, the swarm cannot be changed until it is back.'
      : `It can lose ${pluralise(spare, 'manager')} and still be changed.`
  const isEven = managers.length % 2 === 0
  return `${count} ${margin}${isEven ? ' An odd number of managers is recommended.' : ''}`
}

/** Explains why the node cannot be demoted, if that is so. */
export function demotionObstacle(
  node: NodeSummary,
  swarm: Pick<Swarm, 'nodes'>,
): string | undefined {
  const hasSuccessor = others(node, swarm).some(
    ({ Role, State }) => Role === 'manager' && State === 'ready',
  )
  return hasSuccessor ? undefined : 'No other manager is up. Promote another node first.'
}

function others({ ID }: NodeSummary, { nodes }: Pick<Swarm, 'nodes'>): readonly NodeSummary[] {
  return [...nodes.values()].filter((other) => other.ID !== ID)
}
