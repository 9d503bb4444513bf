/**
 * `GET /events` streams changes in the swarm and on this node. With `since` or `until`, it first
 * replays the matching events that the log has retained.
 */
import { invalidArgument } from '../../base/errors.ts'
import type { LoggedEvent, NodeEvent } from '../../base/event-log.ts'
import { redactEvent } from '../access/reader-view.ts'
import { Filters } from '../../http/filters.ts'
import type { Reply } from '../../http/reply.ts'
import { timeParameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { eventJson } from './event-json.ts'
import { streamEvents } from './event-stream.ts'

/**
 * Filters that match a prefix of an object's ID or name. As in Docker, they do not check the
 * object's type: that requires a `type` filter.
 */
const OBJECT_FILTERS = 'container volume network service node secret config plugin daemon'.split(
  ' ',
)

const EVENT_FILTERS = ['type', 'event', 'scope', 'label', 'image', ...OBJECT_FILTERS]

/** Actions that are followed by details, as in `health_status: healthy`. */
const ACTIONS_WITH_DETAILS = new Set(['health_status', 'exec_create', 'exec_start'])

type Components = Pick<ApiComponents, 'events' | 'clock'>

export function eventRoutes(components: Components): readonly Route[] {
  return [route('GET', '/events', 'read', (request) => stream(components, request))]
}

function stream(components: Components, request: ApiRequest): Reply {
  const { query, signal, caller } = request
  const filters = Filters.parse(query, EVENT_FILTERS)
  const sinceUs =
    microsecondsParameter(request, 'since', Math.ceil) ?? catchUpUs(components, request)
  const untilUs = microsecondsParameter(request, 'until', Math.floor)
  if (sinceUs !== undefined && untilUs !== undefined && sinceUs > untilUs + 1) {
    const [since, until] = [query.get('since'), query.get('until')]
    throw invalidArgument(`\`since\` time (${since}) cannot be after \`until\` time (${until})`)
  }
  const format = (logged: LoggedEvent): string | undefined => {
    // Mask first, or a filter could be used to guess the hidden text.
    const event = redactEvent(caller, logged)
    return matchesEvent(event, filters) ? `${JSON.stringify(eventJson(event))}\n` : undefined
  }
  const chunks = streamEvents(components, { sinceUs, untilUs, format, signal })
  return { type: 'stream', status: 200, contentType: 'application/json', chunks }
}

/**
 * Traefik lists the containers, subscribes to events only afterwards, and lists them again at each
 * event. It would never see the containers that start in between, as they do after a boot. It
 * therefore gets the last start again.
 */
function catchUpUs({ events }: Components, { userAgent }: ApiRequest): number | undefined {
  if (!userAgent.startsWith('Traefik')) return undefined
  return events.history().findLast(({ action }) => action === 'start')?.timeUs
}

/**
 * Parses a time without losing precision, so that a client which resumes one nanosecond after its
 * last event does not get that event again.
 */
function microsecondsParameter(
  request: ApiRequest,
  name: string,
  round: (microseconds: number) => number,
): number | undefined {
  const [, seconds, fraction = ''] = /^(\d+)(\.\d+)?$/.exec(request.query.get(name) ?? '') ?? []
  if (seconds !== undefined) return Number(seconds) * 1e6 + round(Number(`0${fraction}e6`))
  const wallMs = timeParameter(request, name)
  return wallMs === undefined ? undefined : wallMs * 1000
}

/** The filters of `GET /events`, which select the same events as dockerd's. */
function matchesEvent(event: NodeEvent, filters: Filters): boolean {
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
      .replace(/(?::[^:/@]+)?(?:@.+)?$/s, '')
      .replace(/^docker\.io\/(?:library\/)?/, '')
    return [reference, repository]
  })
}
