/** Facts about nodes that several views derive from the swarm's state. */
import type { NodeSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { byName, pluralise } from '../../../../../base/wording.ts'
import { memoryText } from '../../../../../formats/size-text.ts'
import { hasEnded, isWanted } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'

/** Returns the tasks that should be running and have not ended. */
export function currentTasks({ tasks }: Pick<SwarmState, 'tasks'>): readonly TaskSummary[] {
  return [...tasks.values()].filter((task) => isWanted(task) && !hasEnded(task))
}

export function resourcesText({ NanoCPUs, MemoryBytes }: NodeSummary): string {
  return `${pluralise(Number((NanoCPUs / 1e9).toFixed(2)), 'CPU')}, ${memoryText(MemoryBytes)}`
}

export function labelTexts({ Labels }: NodeSummary): readonly string[] {
  return Object.entries(Labels)
    .map(([key, value]) => (value === '' ? key : `${key}=${value}`))
    .toSorted(byName)
}

/** Returns the node's name if it is easy to type and can mean no other node, or else its ID. */
export function nodeReference(
  { ID, Name }: NodeSummary,
  { nodes }: Pick<SwarmState, 'nodes'>,
): string {
  const isPlain = /^\w[\w.-]*$/.test(Name) && Name !== 'self'
  const isAmbiguous = [...nodes.values()].some((other) => {
    return other.ID !== ID && (other.Name === Name || other.ID === Name)
  })
  return isPlain && !isAmbiguous ? Name : ID
}

/** Whether measuring the node from the one that serves the dashboard would use a metered link. */
export function isOverMeteredLink(
  node: NodeSummary,
  { nodes, source }: Pick<SwarmState, 'nodes' | 'source'>,
): boolean {
  if (!source.IsManager || node.ID === source.NodeID) return false
  return [node, nodes.get(source.NodeID)].some((end) => end?.Labels['skein.link'] === 'metered')
}
