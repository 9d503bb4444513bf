/** The filters of `GET /events`, which select the same events as dockerd's. */
import type { NodeEvent } from '../../base/event-log.ts'
import type { Filters } from '../../http/filters.ts'

/**
 * Filters that match a prefix of an object's ID or name. As in Docker, they do not check the
 * object's type: that requires a `type` filter.
 */
const OBJECT_FILTERS = 'container volume network service node secret config plugin daemon'.split(
  ' ',
)

export const EVENT_FILTERS = ['type', 'event', 'scope', 'label', 'image', ...OBJECT_FILTERS]

/** Actions that are followed by details, as in `health_status: healthy`. */
const ACTIONS_WITH_DETAILS = new Set(['health_status', 'exec_create', 'exec_start'])

export function matchesEvent(event: NodeEvent, filters: Filters): boolean {
  const { type, action, id, attributes, scope = 'local' } = event
  const matchesAction = (value: string): boolean =>
    value === action || (ACTIONS_WITH_DETAILS.has(value) && action.startsWith(`${value}:`))
  return (
    filters.some('type', (value) => value === type) &&
    filters.some('event', matchesAction) &&
    filters.some('scope', (value) => value === scope) &&
    filters.some('image', (value) => imageReferences(event).includes(value)) &&
    filters.labels('label', attributes) &&
    OBJECT_FILTERS.every((key) => filters.prefix(key, id, attributes['name'] ?? ''))
  )
}

/** Returns the references of an image or of a container's image, with and without their tags. */
function imageReferences({ type, id, attributes }: NodeEvent): readonly string[] {
  const references = type === 'image' ? [id, attributes['name']] : [attributes['image']]
  return references.flatMap((reference) => {
    if (reference === undefined) return []
    const repository = reference
      .replace(/(?::[^:/@]+)?(?:@.+)?$/, '')
      .replace(/^docker\.io\/(?:library\/)?/, '')
    return [reference, repository]
  })
}
