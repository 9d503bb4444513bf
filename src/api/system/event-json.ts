/** Converts events to Docker's API format. */
import type { EventAttributes, LoggedEvent, NodeEvent } from '../../base/event-log.ts'

/** One line of `GET /events`. */
export interface DockerEvent {
  /** Legacy fields of container and image events: the action, the ID and a container's image. */
  readonly status?: string
  readonly id?: string
  readonly from?: string
  readonly Type: NodeEvent['type']
  readonly Action: string
  readonly Actor: { readonly ID: string; readonly Attributes: EventAttributes }
  readonly scope: 'swarm' | 'local'
  readonly time: number
  readonly timeNano: number
}

export function eventJson(event: LoggedEvent): DockerEvent {
  const { type, action, id, attributes, scope = 'local', timeUs } = event
  const image = type === 'container' ? attributes['image'] : undefined
  const hasLegacyFields = type === 'container' || type === 'image'
  return {
    ...(hasLegacyFields && { status: action, ...(id !== '' && { id }) }),
    ...(image !== undefined && { from: image }),
    Type: type,
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    scope,
    time: Math.floor(timeUs / 1e6),
    // This exceeds 2^53, but JSON prints the shortest digits that round to it, which are exact.
    timeNano: timeUs * 1000,
  }
}
