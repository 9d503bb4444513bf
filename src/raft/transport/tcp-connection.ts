/**
 * Sends and receives frames on one socket. Everything sent in one iteration of the event loop goes
 * out in a single system call. Each side sends at least one frame per tick. A peer that stays
 * silent for `SILENT_TICKS_MAX` local ticks is considered dead. A stall of this process counts as
 * only one tick, however long it lasts.
 */
import type { Socket } from 'node:net'
import { RaftError, errorText } from '../base/errors.ts'
import { COMMAND_BYTES_MAX, INFLIGHT_BYTES_MAX, MESSAGE_BYTES_MAX } from '../runtime/options.ts'
import { FRAME, FrameReader, encodeFrameHeader, type FrameKind } from './tcp-frames.ts'

/** Interval between ticks. */
export const TICK_MS = 500
/** Number of silent ticks after which the peer is considered dead. */
const SILENT_TICKS_MAX = 6
/** Maximum frame size: a batch of entries or one command, plus overhead. */
const FRAME_BYTES_MAX = COMMAND_BYTES_MAX + MESSAGE_BYTES_MAX + 64 * 1024
/** Maximum bytes queued for a slow peer. The excess is dropped, and Raft resends it. */
const QUEUE_BYTES_MAX = INFLIGHT_BYTES_MAX + FRAME_BYTES_MAX

/** Why a connection ended: it was closed, or the peer fell silent. */
export type CloseReason = 'closed' | 'timeout'

/** Callbacks to the owner of a connection. */
export interface ConnectionEvents {
  /** Throwing a RaftError here closes the connection. */
  onFrame(kind: FrameKind, body: Uint8Array): void
  /** Called once. No events follow it. */
  onClose(reason: CloseReason, cause: string): void
}

const EMPTY = new Uint8Array()

/** A framed connection over one socket. */
export class Connection {
  readonly #socket: Socket
  readonly #events: ConnectionEvents
  #closed = false
  #corked = false
  #silentTicks = 0
  #paused = false
  /** Number of frames sent since the last tick. */
  #framesSent = 0

  constructor(socket: Socket, events: ConnectionEvents) {
    this.#socket = socket
    this.#events = events
    const reader = new FrameReader(FRAME_BYTES_MAX, (kind, body) => {
      if (kind !== FRAME.ping && !this.#closed) events.onFrame(kind, body)
    })
    socket.setNoDelay(true)
    socket.on('data', (chunk: Buffer) => this.#onData(reader, chunk))
    socket.on('error', (error) => this.#onClose(closeReason(error), errorText(error)))
    socket.on('end', () => this.close('closed', 'closed by the peer'))
    socket.on('close', () => this.#onClose('closed', 'closed'))
  }

  /** Number of bytes queued in this process. */
  get queuedBytes(): number {
    return this.#socket.writableLength
  }

  /**
   * Queues a frame. Returns false if it was dropped because the queue is full or the connection is
   * closed.
   */
  send(kind: FrameKind, body: Uint8Array, maxQueueBytes = QUEUE_BYTES_MAX): boolean {
    if (this.#closed || this.#socket.writableLength + body.length > maxQueueBytes) return false
    if (!this.#corked) {
      this.#corked = true
      this.#socket.cork()
      process.nextTick(() => {
        this.#corked = false
        this.#socket.uncork()
      })
    }
    this.#socket.write(encodeFrameHeader(kind, body.length))
    if (body.length > 0) this.#socket.write(body)
    this.#framesSent += 1
    return true
  }

  /** Resolves once the queue has drained. @throws UNAVAILABLE if the connection closes */
  async drained(): Promise<void> {
    while (!this.#closed && this.#socket.writableNeedDrain) {
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          this.#socket.off('drain', wake)
          this.#socket.off('close', wake)
          resolve()
        }
        this.#socket.once('drain', wake)
        this.#socket.once('close', wake)
      })
    }
    if (this.#closed) throw new RaftError('UNAVAILABLE', 'raft connection: closed')
  }

  /** Pauses or resumes reading. */
  setPaused(paused: boolean): void {
    if (paused === this.#paused) return
    this.#paused = paused
    this.#silentTicks = 0
    if (paused) this.#socket.pause()
    else this.#socket.resume()
  }

  /** Sends a ping if nothing else was sent, and closes the connection if the peer is silent. */
  tick(): void {
    if (this.#closed) return
    if (!this.#paused) this.#silentTicks += 1
    if (this.#silentTicks > SILENT_TICKS_MAX) {
      this.close('timeout', 'silent')
      return
    }
    if (this.#framesSent === 0) this.send(FRAME.ping, EMPTY)
    this.#framesSent = 0
  }

  /** Closes the connection immediately. */
  close(reason: CloseReason, cause: string): void {
    if (this.#closed) return
    this.#socket.destroy()
    this.#onClose(reason, cause)
  }

  /** Closes the connection after flushing the queue. */
  end(): void {
    if (!this.#closed) this.#socket.destroySoon()
  }

  #onData(reader: FrameReader, chunk: Buffer): void {
    if (this.#closed) return
    this.#silentTicks = 0
    try {
      reader.push(chunk)
    } catch (error) {
      if (!(error instanceof RaftError)) throw error
      this.close('closed', errorText(error))
    }
  }

  #onClose(reason: CloseReason, cause: string): void {
    if (this.#closed) return
    this.#closed = true
    this.#events.onClose(reason, cause)
  }
}

/**
 * Error codes that mean the kernel gave up trying to reach the peer. These count as a timeout; any
 * other error counts as a closed connection.
 */
const TIMEOUT_CODES: ReadonlySet<unknown> = new Set(['ETIMEDOUT', 'EHOSTUNREACH', 'ENETUNREACH'])

function closeReason(error: Error): CloseReason {
  return 'code' in error && TIMEOUT_CODES.has(error.code) ? 'timeout' : 'closed'
}
