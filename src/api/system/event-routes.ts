/**
 * `GET /events`: an open stream of what changes in the swarm and on this node, from now on, or with
 * `since` from the last {@link EVENTS_KEPT} on. A reader that is too slow is cut off rather than
 * kept in memory.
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

/** Events that wait for one slow reader; one more ends its stream with an error. */
const EVENTS_WAITING_MAX = 10_000

/** As many as dockerd remembers. */
const EVENTS_KEPT = 256

/** Filters on kinds of objects that have no events here: nothing matches them. */
const SILENT_KINDS = 'image plugin'.split(' ')

/** Filters on objects of a kind, by id or name. */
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

/** The route of events. */
export function eventRoutes(components: ApiComponents): readonly Route[] {
  const history = new EventHistory(components)
  return [route('GET', '/events', 'look', (request) => stream(components, history, request))]
}

/** The last events of this daemon, and the news. */
class EventHistory {
  readonly #kept: DockerEvent[] = []
  readonly #listeners = new Set<(news: readonly DockerEvent[]) => void>()

  constructor(components: ApiComponents) {
    const { clock } = components
    components.onCommit((commit) => {
      if (commit.type === 'restored') return
      const found = commit.changes.map((change) => changeEvent(change, clock.wallMs()))
      this.#add(found.filter((event) => event !== undefined))
      const nodeId = components.context()?.nodeId
      const ofTasks = commit.changes.flatMap((change) => taskEvents(change, nodeId))
      this.#add(ofTasks.map((event) => containerEvent(event, clock.wallMs())))
    })
    components.lifecycle?.onEvent((event) => this.#add([containerEvent(event, clock.wallMs())]))
    components.volumes.onEvent((event) => this.#add([volumeEvent(event, clock.wallMs())]))
  }

  /** What is kept of the time from `sinceMs` on. */
  since(sinceMs: number): readonly DockerEvent[] {
    return this.#kept.filter(({ timeNano }) => timeNano >= sinceMs * 1e6)
  }

  /** Calls `listener` with what comes; returns the undo. */
  listen(listener: (news: readonly DockerEvent[]) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  #add(news: readonly DockerEvent[]): void {
    if (news.length === 0) return
    this.#kept.push(...news)
    this.#kept.splice(0, this.#kept.length - EVENTS_KEPT)
    for (const listener of this.#listeners) listener(news)
  }
}

function stream(components: ApiComponents, history: EventHistory, request: ApiRequest): Reply {
  const filters = Filters.parse(request.query, [...EVENT_FILTERS, ...SILENT_KINDS])
  return {
    type: 'stream',
    status: 200,
    contentType: 'application/json',
    chunks: events(components, history, {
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

async function* events(
  { clock }: ApiComponents,
  history: EventHistory,
  { filters, since = Infinity, until = Infinity, signal }: EventOptions,
): AsyncGenerator<string> {
  const isWanted = (event: DockerEvent): boolean =>
    matches(event, filters) && event.timeNano <= until * 1e6
  const waiting = history.since(since).filter(isWanted)
  let wake = Promise.withResolvers<void>()
  const ended = new AbortController()
  const end = (): void => {
    ended.abort()
    wake.resolve()
  }
  const unwatch = history.listen((news) => {
    waiting.push(...news.filter(isWanted))
    wake.resolve()
  })
  const timer =
    until === Infinity ? undefined : clock.after(Math.max(0, until - clock.wallMs()), end)
  signal.addEventListener('abort', end, { once: true })
  if (signal.aborted) end()
  try {
    for (;;) {
      if (waiting.length > EVENTS_WAITING_MAX) {
        throw new SwarmError('RESOURCE_EXHAUSTED', 'events: the client reads too slowly')
      }
      for (const event of waiting.splice(0)) yield `${JSON.stringify(event)}\n`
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
  const named = (key: string): boolean =>
    filters.some(
      key,
      (value) => event.Type === key && (ID === value || Attributes['name'] === value),
    )
  return (
    filters.some('type', (type) => event.Type === type) &&
    filters.some('event', (action) => event.Action.split(':')[0] === action.split(':')[0]) &&
    filters.some('scope', (scope) => scope === event.scope) &&
    filters.labels('label', Attributes) &&
    NAMED_KINDS.every(named) &&
    SILENT_KINDS.every((key) => !filters.has(key))
  )
}
