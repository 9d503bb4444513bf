/**
 * Limits the memory that unread streams use on one connection. Each stream can buffer a full
 * window, which is harmless while there are few streams. When there are thousands, as with proxied
 * client connections, most of them are idle. The total is therefore checked only on connections
 * with many streams, and the streams with the largest buffers are reset first.
 */
import type { Connection } from '@libp2p/interface'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'

/** A connection with up to this many streams is not checked, even if all of them are full. */
export const MONITORING_THRESHOLD_STREAMS = 512
/** Maximum unread bytes per connection, equal to `MONITORING_THRESHOLD_STREAMS` full windows. */
export const UNREAD_BYTES_MAX = 128 << 20
const CHECK_INTERVAL_MS = 500

/** Monitors connections that have many streams. */
export class ReadBufferLimiter {
  readonly #clock: Clock
  readonly #monitored = new Set<Pick<Connection, 'streams'>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Call when a stream is opened on the connection. */
  onStreamOpened(connection: Pick<Connection, 'streams'>): void {
    if (
      connection.streams.length <= MONITORING_THRESHOLD_STREAMS ||
      this.#monitored.has(connection)
    )
      return
    this.#monitored.add(connection)
    this.#scheduleCheck(connection)
  }

  #scheduleCheck(connection: Pick<Connection, 'streams'>): void {
    this.#clock.after(CHECK_INTERVAL_MS, () => {
      if (connection.streams.length <= MONITORING_THRESHOLD_STREAMS) {
        this.#monitored.delete(connection)
        return
      }
      resetLargestBuffers(connection.streams)
      this.#scheduleCheck(connection)
    })
  }
}

function resetLargestBuffers(streams: Connection['streams']): void {
  let unread = streams.reduce((sum, { readBufferLength }) => sum + readBufferLength, 0)
  if (unread <= UNREAD_BYTES_MAX) return
  const largestFirst = streams.toSorted((a, b) => b.readBufferLength - a.readBufferLength)
  for (const stream of largestFirst) {
    if (unread <= UNREAD_BYTES_MAX) return
    unread -= stream.readBufferLength
    stream.abort(new SwarmError('RESOURCE_EXHAUSTED', 'stream: too much unread data'))
  }
}
