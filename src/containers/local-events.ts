/** Builds the events of this node's containers, and those of the `prune` commands. */
import type { EventAttributes, NodeEvent } from '../base/event-log.ts'
import { containerLabels } from './container-state.ts'
import type { NodeContainer } from './interfaces.ts'

/** Every container event carries the container's labels, image and name. */
export function containerEvent(
  { id, name, task }: Pick<NodeContainer, 'id' | 'name' | 'task'>,
  action: string,
  extra: EventAttributes = {},
): NodeEvent {
  const { Image: image } = task.spec.ContainerSpec
  const attributes = { ...containerLabels(task), ...extra, image, name }
  return { type: 'container', action, id, attributes }
}

/** As in Docker, a space follows the program even if it has no arguments. */
export function execAction(
  action: 'exec_create' | 'exec_start',
  [program = '', ...args]: readonly string[],
): string {
  return `${action}: ${program} ${args.join(' ')}`
}

export function pruneEvent(type: NodeEvent['type'], freedBytes: number): NodeEvent {
  return { type, action: 'prune', id: '', attributes: { reclaimed: String(freedBytes) } }
}
