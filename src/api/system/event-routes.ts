/**
 * `GET /events` streams changes in the swarm and on this node. With `since`, it first replays the
 * matching events among the last {@link HISTORY_SIZE} events. A client that reads too slowly is
 * disconnected, so that its queue stays bounded.
 */
import { SwarmError } from '../../base/errors.ts'
import { changeEvent, containerEvent, volumeEvent } from './event-json.ts'
import type { DockerEvent } from './event-json.ts'
import { taskEvents } from './task-events.ts'
import { Filters } from '../http/filters.ts'
import type { ApiComponents } from '../ports.ts'
import type { Reply } from '../http/reply.ts'
import { timeParameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'

/**
 * Maximum number of events queued for one client. If it is exceeded, the stream ends with an error.
 */
const QUEUED_EVENTS_MAX = 10_000

/** Matches the size of dockerd's event history. */
const HISTORY_SIZE = 256

/** Filter keys for object types that have no events in Skein. They never match. */
const KINDS_WITHOUT_EVENTS = 'image plugin'.split(' ')

/** Filter keys that select objects of one type by ID or name. */
const NAMED_KINDS = [
  'service',
  'node',
  'secret',
  'config',
  'network',
  'volume',
  'container',
] as const

const EVENT_FILTERS = ['type', 'event', 'scope', ...NAMED_KINDS, 'label', 'daemon']

export function eventRoutes(components: ApiComponents): readonly Route[] {
  const history = new EventHistory(components)
  return [route('GET', '/events', 'read', (request) => stream(components, history, request))]
}

/** Keeps this daemon's most recent events and notifies listeners of new ones. */
class EventHistory {
  readonly #events: DockerEvent[] = []
  readonly #listeners = new Set<(batch: readonly DockerEvent[]) => void>()

  constructor(components: ApiComponents) {
    const { clock } = components
    components.onCommit((commit) => {
      if (commit.type === 'restored') return
      const swarmEvents = commit.changes.map((change) => changeEvent(change, clock.wallMs()))
      this.#add(swarmEvents.filter((event) => event !== undefined))
      const nodeId = components.context()?.nodeId
      const fromTasks = commit.changes.flatMap((change) => taskEvents(change, nodeId))
      this.#add(fromTasks.map((event) => containerEvent(event, clock.wallMs())))
    })
    components.lifecycle?.onEvent((event) => this.#add([containerEvent(event, clock.wallMs())]))
    components.volumes.onEvent((event) => this.#add([volumeEvent(event, clock.wallMs())]))
  }

  /** Returns the retained events from `sinceMs` onwards. */
  since(sinceMs: number): readonly DockerEvent[] {
    return this.#events.filter(({ timeNano }) => timeNano >= sinceMs * 1e6)
  }

  /** Calls `listener` with new events. Returns a function that unsubscribes. */
  listen(listener: (batch: readonly DockerEvent[]) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  #add(batch: readonly DockerEvent[]): void {
    if (batch.length === 0) return
    this.#events.push(...batch)
    this.#events.splice(0, this.#events.length - HISTORY_SIZE)
    for (const listener of this.#listeners) listener(batch)
  }
}

function stream(components: ApiComponents, history: EventHistory, request: ApiRequest): Reply {
  const filters = Filters.parse(request.query, [...EVENT_FILTERS, ...KINDS_WITHOUT_EVENTS])
  return {
    type: 'stream',
    status: 200,
    contentType: 'application/json',
    chunks: eventLines(components, history, {
      filters,
      since: timeParameter(request, 'since'),
      until: timeParameter(request, 'until'),
      signal: request.signal,
    }),
  }
}

interface EventOptions {
  readonly filters: Filters
  readonly since: number | undefined
  readonly until: number | undefined
  readonly signal: AbortSignal
}

async function* eventLines(
  { clock }: ApiComponents,
  history: EventHistory,
  { filters, since = Infinity, until = Infinity, signal }: EventOptions,
): AsyncGenerator<string> {
  const isSelected = (event: DockerEvent): boolean =>
    matches(event, filters) && event.timeNano <= until * 1e6
  const queue = history.since(since).filter(isSelected)
  let wake = Promise.withResolvers<void>()
  const ended = new AbortController()
  const end = (): void => {
    ended.abort()
    wake.resolve()
  }
  const unwatch = history.listen((batch) => {
    queue.push(...batch.filter(isSelected))
    wake.resolve()
  })
  const timer =
    until === Infinity ? undefined : clock.after(Math.max(0, until - clock.wallMs()), end)
  signal.addEventListener('abort', end, { once: true })
  if (signal.aborted) end()
  try {
    for (;;) {
      if (queue.length > QUEUED_EVENTS_MAX) {
        throw new SwarmError('RESOURCE_EXHAUSTED', 'events: the client reads too slowly')
      }
      for (const event of queue.splice(0)) yield `${JSON.stringify(event)}\n`
      if (ended.signal.aborted) return
      await wake.promise
      wake = Promise.withResolvers<void>()
    }
  } finally {
    timer?.cancel()
    unwatch()
    signal.removeEventListener('abort', end)
  }
}

function matches(event: DockerEvent, filters: Filters): boolean {
  const { ID, Attributes } = event.Actor
  const matchesName = (key: string): boolean =>
    filters.some(
      key,
      (value) => event.Type === key && (ID === value || Attributes['name'] === value),
    )
  return (
    filters.some('type', (type) => event.Type === type) &&
    filters.some('event', (action) => event.Action.split(':')[0] === action.split(':')[0]) &&
    filters.some('scope', (scope) => scope === event.scope) &&
    filters.labels('label', Attributes) &&
    NAMED_KINDS.every(matchesName) &&
    KINDS_WITHOUT_EVENTS.every((key) => !filters.has(key))
  )
}
