/**
 * Limits the work that a task can cause through its socket. Node's HTTP/2 server would otherwise
 * process everything that has arrived before it returns to the event loop, and tiny frames on many
 * connections would stall the daemon for many seconds.
 */
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { Clock, Timer } from '../../../base/clock.ts'

export const BYTES_PER_SECOND = 512 << 10
/** How much unused time a task can save up. */
export const BURST_MS = 2_000

/** The most that a connection delivers in one iteration of the event loop. */
const SLICE_BYTES = 1 << 10

/** The cost of work that takes longer than its size suggests, in bytes. */
export const COSTS = { connection: 4 << 10, call: 512, slice: 128 }

export class InputBudget {
  readonly #clock: Clock
  /** The monotonic time at which all the work so far has been paid for. */
  #paidAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  spend(bytes: number): void {
    const fromMs = Math.max(this.#paidAtMs, this.#clock.monotonicMs() - BURST_MS)
    this.#paidAtMs = fromMs + (1_000 * bytes) / BYTES_PER_SECOND
  }

  /** Returns a stream that reads from `socket` in slices, and pauses while the budget is spent. */
  throttle(socket: Socket): Duplex {
    let timer: Timer | undefined
    const readSlice = (): void => {
      if (stream.destroyed) return
      const waitMs = Math.ceil(this.#paidAtMs - this.#clock.monotonicMs())
      if (waitMs > 0) {
        timer = this.#clock.after(waitMs, readSlice)
        return
      }
      const slice: unknown = socket.read(Math.min(socket.readableLength, SLICE_BYTES))
      if (Buffer.isBuffer(slice)) {
        this.spend(COSTS.slice + slice.length)
        stream.push(slice)
      } else socket.once('readable', readSlice)
    }
    const stream: Duplex = new Duplex({
      readableHighWaterMark: SLICE_BYTES,
      read: () => void setImmediate(readSlice),
      write: (chunk: Buffer, _encoding, done) => void socket.write(chunk, () => done()),
      final: (done) => void socket.end(done),
      destroy: (_error, done) => {
        timer?.cancel()
        socket.destroy()
        done(null)
      },
    })
    // A socket's errors are caused by the client.
    socket.on('error', () => stream.destroy()).once('close', () => stream.destroy())
    return stream
  }
}
