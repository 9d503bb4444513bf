/**
 * Relays data in both directions between a client and a backend until both are closed.
 *
 * Invariants:
 * - End of stream is propagated in each direction separately (half-close). A half-closed
 *   connection stays open for as long as both peers are alive.
 * - If one side breaks, the other is reset.
 * - Memory is bounded by the streams' high-water marks, because a side is read only while the other
 *   accepts writes.
 * - When the backend is dropped, its side is destroyed immediately. The client is reset too, unless
 *   the backend had finished sending, in which case the client gets `flushMs` to read the rest.
 *
 * This is the proxy's hot path. It uses no timer, promise or closure per chunk. It also avoids
 * `pipe`, because for a short connection, setting up its dozen listeners costs more than relaying
 * the data.
 */
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock, Timer } from '../../base/clock.ts'
import { abortReason } from './abort-reason.ts'
import { DirectSocket } from './direct-socket.ts'
import { KEEP_ALIVE_DELAY_MS } from './limits.ts'

const NO_BYTES = new Uint8Array(0)

interface RelayOptions {
  readonly clock: Clock
  readonly flushMs: number
}

/** Drops `stream` so that a TCP peer sees a reset, not a clean end. */
function resetStream(stream: Duplex, reason: Error): void {
  if (stream.destroyed) return
  if (stream instanceof Socket) resetSocket(stream)
  else stream.destroy(reason)
}

/**
 * Drops `socket` with a reset. While a shutdown is pending (everything is written, but the stream
 * has not finished), libuv rejects the reset (`uv_tcp_close_reset`: EINVAL), yet Node still treats
 * the handle as closing (`TCPWrap::Reset`). The socket then never emits `close` and leaks its
 * descriptor, and an exiting process spins forever waiting for it (`Environment::CleanupHandles`).
 * Such a socket has sent all its data, so it is closed normally instead.
 */
export function resetSocket(socket: Socket): void {
  const isEnding = socket.writableEnded && !socket.writableFinished && socket.writableLength === 0
  if (isEnding) socket.destroy()
  else socket.resetAndDestroy()
}

/**
 * Relays until both sides are closed, dropping the backend if `signal` aborts. It never rejects,
 * because how a connection ends concerns only its peers.
 */
export function relay(
  client: Duplex,
  backend: Duplex,
  options: RelayOptions & { readonly signal: AbortSignal },
): Promise<void> {
  const { signal } = options
  return new Promise((resolve) => {
    const onAbort = (): void => instance.drop(abortReason(signal))
    const instance = new Relay(client, backend, options, () => {
      signal.removeEventListener('abort', onAbort)
      resolve()
    })
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
  })
}

/** Starts relaying on construction. Calls `onDone`, never synchronously, once both sides close. */
export class Relay {
  readonly #client: Duplex
  readonly #backend: Duplex
  readonly #options: RelayOptions
  readonly #onDone: () => void
  #openSides = 2
  /** The side that was closed after finishing in both directions. */
  #completed: Duplex | undefined
  #flushTimer: Timer | undefined
  #probeTimer: Timer | undefined

  constructor(client: Duplex, backend: Duplex, options: RelayOptions, onDone: () => void) {
    this.#client = client
    this.#backend = backend
    this.#options = options
    this.#onDone = onDone
    this.#forward(client, backend)
    this.#forward(backend, client)
  }

  /** Drops the backend. */
  drop(reason: Error): void {
    const client = this.#client
    if (this.#openSides === 0 || this.#flushTimer !== undefined) return
    if (!this.#backend.readableEnded) {
      resetStream(client, reason)
      this.#backend.destroy()
      return
    }
    this.#flushTimer = this.#options.clock.after(this.#options.flushMs, () =>
      resetStream(client, reason),
    )
    this.#backend.destroy()
    if (client.writableFinished) client.destroy()
    else client.once('finish', () => client.destroy())
  }

  /** Forwards data from `from` to `to`, and watches `from` for its end and close. */
  #forward(from: Duplex, to: Duplex): void {
    // An error is always followed by `close`, which handles it.
    from.on('error', ignore)
    if (from.closed) process.nextTick(() => this.#onClosed(from, to))
    else from.once('close', () => this.#onClosed(from, to))
    const resume = (): void => {
      from.resume()
    }
    /** Forwards a chunk and returns whether `from` may keep reading. */
    const forwardChunk = (chunk: Uint8Array): boolean => {
      if (to.destroyed) return false
      if (to.write(chunk)) return true
      to.once('drain', resume)
      return false
    }
    if (from instanceof DirectSocket) from.readInto(forwardChunk)
    else {
      from.on('data', (chunk: Uint8Array) => {
        if (!forwardChunk(chunk)) from.pause()
      })
    }
    from.once('end', () => {
      this.#onEnd(to)
      if (from instanceof Socket && !to.readableEnded) this.#scheduleProbe(from)
    })
    // Accepted sockets start out paused.
    from.resume()
  }

  /**
   * Propagates end of stream to `to`. If `to` has already reached the end of its own input, it is
   * simply closed, which saves a system call.
   */
  #onEnd(to: Duplex): void {
    const isLast = to instanceof Socket && to.readableEnded && to.writableLength === 0
    if (!isLast) {
      to.end()
      return
    }
    this.#completed = to
    to.destroy()
  }

  /**
   * Checks periodically that the peer of a half-closed socket still exists. The socket is no longer
   * read, so a reset or a failed keepalive surfaces only on a write. An empty write sends nothing.
   */
  #scheduleProbe(socket: Socket): void {
    if (!socket.writable) return
    this.#probeTimer = this.#options.clock.after(KEEP_ALIVE_DELAY_MS, () => {
      if (socket.writable && socket.writableLength === 0) socket.write(NO_BYTES)
      this.#scheduleProbe(socket)
    })
  }

  #onClosed(side: Duplex, other: Duplex): void {
    this.#openSides -= 1
    const isFlushed = side.writableFinished || side === this.#completed
    const isComplete = side.readableEnded && (isFlushed || this.#flushTimer !== undefined)
    if (!isComplete) resetStream(other, new Error('the other side closed unexpectedly'))
    if (this.#openSides > 0) return
    this.#flushTimer?.cancel()
    this.#probeTimer?.cancel()
    this.#onDone()
  }
}

function ignore(): void {}
