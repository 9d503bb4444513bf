/**
 * Converts committed changes to the events that `docker events` shows for swarm objects. Source:
 * moby `daemon/cluster/noderunner.go` (`clusterUpdate`).
 */
import type { EventAttributes, NodeEvent } from '../../base/event-log.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Change } from '../../store/view.ts'

/** Returns the event for a change, if its table has events. */
export function swarmEvent(change: Change): NodeEvent | undefined {
  const subject = eventSubject(change)
  if (subject === undefined || isDerivedChange(change)) return undefined
  const action = change.before === undefined ? 'create' : change.after ? 'update' : 'remove'
  return { ...subject, action, id: change.id, scope: 'swarm' }
}

/** Reports whether only derived fields of a service changed, such as its addresses. */
function isDerivedChange({ table, before, after }: Change): boolean {
  if (table !== 'services' || before === undefined || after === undefined) return false
  const isSameUpdate = before.updateStatus?.state === after.updateStatus?.state
  // The autoscaler changes the count without changing the spec version.
  const isSameCount = replicasText(before) === replicasText(after)
  return isSameUpdate && isSameCount && before.specVersion === after.specVersion
}

interface Subject {
  readonly type: NodeEvent['type']
  readonly attributes: EventAttributes
}

function eventSubject(change: Change): Subject | undefined {
  switch (change.table) {
    case 'services':
      return { type: 'service', attributes: serviceAttributes(change.before, change.after) }
    case 'nodes':
      return { type: 'node', attributes: nodeAttributes(change.before, change.after) }
    case 'secrets':
      return { type: 'secret', attributes: nameAttribute(change.after ?? change.before) }
    case 'networks':
      return { type: 'network', attributes: nameAttribute(change.after ?? change.before) }
    case 'configs':
      return { type: 'config', attributes: nameAttribute(change.after ?? change.before) }
    default:
      return undefined
  }
}

function nameAttribute(
  object: { readonly spec: { readonly Name: string } } | undefined,
): Record<string, string> {
  return { name: object?.spec.Name ?? '' }
}

function serviceAttributes(before?: Service, after?: Service): Record<string, string> {
  return {
    name: (after ?? before)?.spec.Name ?? '',
    ...(before === undefined || after === undefined
      ? {}
      : {
          ...changeAttributes('replicas', replicasText(before), replicasText(after)),
          ...changeAttributes(
            'image',
            before.spec.TaskTemplate.ContainerSpec.Image,
            after.spec.TaskTemplate.ContainerSpec.Image,
          ),
          ...changeAttributes(
            'updatestate',
            before.updateStatus?.state ?? '',
            after.updateStatus?.state ?? '',
          ),
        }),
  }
}

function replicasText(service: Service): string {
  return String(service.spec.Mode?.Replicated?.Replicas ?? '')
}

function nodeAttributes(before?: Node, after?: Node): Record<string, string> {
  const node = after ?? before
  return {
    name: node?.spec.Name ?? node?.description.hostname ?? '',
    ...(before === undefined || after === undefined
      ? {}
      : {
          ...changeAttributes('state', before.status.state, after.status.state),
          ...changeAttributes('availability', before.spec.Availability, after.spec.Availability),
          ...changeAttributes('role', before.spec.Role, after.spec.Role),
        }),
  }
}

function changeAttributes(name: string, before: string, after: string): Record<string, string> {
  if (before === after) return {}
  return {
    ...(after === '' ? {} : { [`${name}.new`]: after }),
    ...(before === '' ? {} : { [`${name}.old`]: before }),
  }
}
