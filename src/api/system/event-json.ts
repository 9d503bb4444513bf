/**
 * Converts committed changes to the events that `docker events` shows for swarm objects. Source:
 * moby `daemon/cluster/noderunner.go` (`clusterUpdate`).
 */
import type { VolumeEvent } from '../../store/specs/local-volume.ts'
import type { ContainerEvent } from '../../runtime/standalone-container.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Change } from '../../store/view.ts'

/** An event in Docker's format. */
export interface DockerEvent {
  readonly Type: 'service' | 'node' | 'secret' | 'config' | 'network' | 'volume' | 'container'
  /** `create`, `update` or `remove`. Containers and volumes have further actions. */
  readonly Action: string
  readonly Actor: { readonly ID: string; readonly Attributes: Readonly<Record<string, string>> }
  readonly scope: 'swarm' | 'local'
  readonly time: number
  readonly timeNano: number
  /** Legacy fields of container events for older clients: the action, container ID and image. */
  readonly status?: string
  readonly id?: string
  readonly from?: string
}

/** Returns the event for a change, if its table has events. `wallMs` is when this node saw it. */
export function changeEvent(change: Change, wallMs: number): DockerEvent | undefined {
  const subject = eventSubject(change)
  if (subject === undefined || isDerivedChange(change)) return undefined
  const { type, attributes } = subject
  return {
    Type: type,
    Action: change.before === undefined ? 'create' : change.after ? 'update' : 'remove',
    Actor: { ID: change.id, Attributes: attributes },
    scope: 'swarm',
    time: Math.floor(wallMs / 1000),
    timeNano: wallMs * 1e6,
  }
}

/** Reports whether only derived fields of a service changed, such as its addresses. */
function isDerivedChange({ table, before, after }: Change): boolean {
  if (table !== 'services' || before === undefined || after === undefined) return false
  const isSameUpdate = before.updateStatus?.state === after.updateStatus?.state
  return isSameUpdate && before.specVersion === after.specVersion
}

interface Subject {
  readonly type: DockerEvent['Type']
  readonly attributes: Readonly<Record<string, string>>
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

/** Converts an event of a volume on this node. */
export function volumeEvent(event: VolumeEvent, wallMs: number): DockerEvent {
  const { action, name, attributes } = event
  return {
    Type: 'volume',
    Action: action,
    Actor: { ID: name, Attributes: attributes },
    scope: 'local',
    time: Math.floor(wallMs / 1000),
    timeNano: wallMs * 1e6,
  }
}

/** Converts an event of a container on this node. */
export function containerEvent(event: ContainerEvent, wallMs: number): DockerEvent {
  const { action: Action, id, attributes } = event
  return {
    // Docker's older clients read these.
    status: Action,
    id,
    from: attributes['image'] ?? '',
    Type: 'container',
    Action,
    Actor: { ID: id, Attributes: attributes },
    scope: 'local',
    time: Math.floor(wallMs / 1000),
    timeNano: wallMs * 1e6,
  }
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
