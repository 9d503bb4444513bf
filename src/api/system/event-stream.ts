/** Delivers past and new events to one client, with a limit on how far it may fall behind. */
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { EventLog, LoggedEvent } from '../../base/event-log.ts'

/**
 * Maximum length of the lines queued for one client, enough for several thousand events. Beyond
 * that, the queue is dropped and the stream fails, so the client knows that it has missed events.
 * @limit logs Events that are queued for one client. A client that falls further behind is
 * disconnected.
 */
export const BACKLOG_CHARACTERS_MAX = 4 * 1024 ** 2

interface StreamOptions {
  /** Unix times in microseconds, inclusive. Without either, no past events are sent. */
  readonly sinceUs: number | undefined
  readonly untilUs: number | undefined
  /** Returns an event's line, or undefined to skip the event. */
  readonly format: (event: LoggedEvent) => string | undefined
  readonly signal: AbortSignal
}

/**
 * @yields one line per event
 * @throws RESOURCE_EXHAUSTED if the client reads too slowly
 */
export async function* streamEvents(
  { events, clock }: { readonly events: EventLog; readonly clock: Clock },
  options: StreamOptions,
): AsyncGenerator<string> {
  const { sinceUs = 0, untilUs = Infinity, format, signal } = options
  const isReplay = options.sinceUs !== undefined || options.untilUs !== undefined
  const past = isReplay ? events.history() : []
  const backlog = new Backlog()
  const end = (): void => backlog.end()
  using cleanup = new DisposableStack()
  cleanup.defer(
    events.subscribe((event) => {
      if (event.timeUs <= untilUs) backlog.add(() => format(event))
    }),
  )
  cleanup.defer(atWallTime(clock, untilUs / 1000, end))
  signal.addEventListener('abort', end, { once: true })
  cleanup.defer(() => signal.removeEventListener('abort', end))
  if (signal.aborted) end()
  for (const event of past) {
    const line = event.timeUs >= sinceUs && event.timeUs <= untilUs ? format(event) : undefined
    if (line !== undefined) yield line
  }
  yield* backlog.lines()
}

/** Calls `callback` at `wallMs`, however far away that is. Returns a function that cancels it. */
function atWallTime(clock: Clock, wallMs: number, callback: () => void): () => void {
  let timer: Timer | undefined
  const check = (): void => {
    const remainingMs = wallMs - clock.wallMs()
    if (remainingMs <= 0) callback()
    else if (remainingMs < Infinity) timer = clock.after(remainingMs, check)
  }
  check()
  return () => timer?.cancel()
}

/** The lines that a client has not read yet. */
class Backlog {
  #lines: string[] = []
  #characters = 0
  #state: 'open' | 'ended' | 'overflowed' = 'open'
  #wake: (() => void) | undefined

  add(format: () => string | undefined): void {
    const line = this.#state === 'open' ? format() : undefined
    if (line === undefined) return
    this.#lines.push(line)
    this.#characters += line.length
    if (this.#characters > BACKLOG_CHARACTERS_MAX) {
      this.#state = 'overflowed'
      this.#lines = []
    }
    this.#wake?.()
  }

  end(): void {
    if (this.#state === 'open') this.#state = 'ended'
    this.#wake?.()
  }

  async *lines(): AsyncGenerator<string> {
    for (;;) {
      const line = this.#lines.shift()
      if (line !== undefined) {
        this.#characters -= line.length
        yield line
      } else if (this.#state === 'open') await new Promise<void>((wake) => (this.#wake = wake))
      else if (this.#state === 'ended') return
      else throw new SwarmError('RESOURCE_EXHAUSTED', 'events: the client reads too slowly')
    }
  }
}
