/**
 * What streams of one connection hold in memory since nobody reads them. Each may hold a window's
 * worth; few streams do no harm, and of many most are idle, as thousands of clients' connections
 * through this node are. So where there are many, their sum is looked at, and who holds most goes.
 */
import type { Connection } from '@libp2p/interface'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'

/** So many may be full at once. */
export const STREAMS_UNWATCHED = 512
/** Bytes that all streams of a connection may hold: as many as these. */
export const UNREAD_BYTES_MAX = 128 << 20
const LOOK_EVERY_MS = 500

/** Looks at connections with many streams. */
export class UnreadBytes {
  readonly #clock: Clock
  readonly #watched = new Set<Pick<Connection, 'streams'>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The connection has got a stream. */
  note(connection: Pick<Connection, 'streams'>): void {
    if (connection.streams.length <= STREAMS_UNWATCHED || this.#watched.has(connection)) return
    this.#watched.add(connection)
    this.#lookSoon(connection)
  }

  #lookSoon(connection: Pick<Connection, 'streams'>): void {
    this.#clock.after(LOOK_EVERY_MS, () => {
      if (connection.streams.length <= STREAMS_UNWATCHED) {
        this.#watched.delete(connection)
        return
      }
      endFullest(connection.streams)
      this.#lookSoon(connection)
    })
  }
}

function endFullest(streams: Connection['streams']): void {
  let unread = streams.reduce((sum, { readBufferLength }) => sum + readBufferLength, 0)
  if (unread <= UNREAD_BYTES_MAX) return
  const byNeed = streams.toSorted((a, b) => b.readBufferLength - a.readBufferLength)
  for (const stream of byNeed) {
    if (unread <= UNREAD_BYTES_MAX) return
    unread -= stream.readBufferLength
    stream.abort(new SwarmError('RESOURCE_EXHAUSTED', 'stream: too much is unread'))
  }
}
