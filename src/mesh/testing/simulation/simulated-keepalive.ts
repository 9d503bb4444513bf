/**
 * Idle mode for simulated sockets, with the timing of `native/quiet.c`: keepalives are sent from
 * the process's event loop at multiples of the interval, so a stalled process sends none, and a
 * keepalive counts as having arrived at the check before the one that finds it.
 */
import { Socket } from 'node:net'
import type { Timer } from '../../../base/clock.ts'
import { IdleKeepalive, type KeepaliveIntervals } from '../../transport/idle-keepalive.ts'
import type { SimulatedSocket } from './simulated-network.ts'
import type { SimulatedProcess } from './simulated-process.ts'

const KEEPALIVE_BYTES = 18
/** Idle mode ends when the prepared keepalives run out. The sizes are those of the real class. */
const FIRST_BATCH_SIZE = 64
const LARGE_BATCH_SIZE = 512

/** Checks all the idle connections of a process with one timer. */
export class KeepaliveTimer {
  readonly connections = new Set<SimulatedKeepalive>()
  readonly #process: SimulatedProcess
  #timer: Timer | undefined
  #dueMs = Number.POSITIVE_INFINITY

  constructor(process: SimulatedProcess) {
    this.#process = process
  }

  checkBy(dueMs: number): void {
    if (dueMs >= this.#dueMs) return
    this.#timer?.cancel()
    this.#dueMs = dueMs
    // Like the addon, wake a millisecond late so that rounding cannot cause an early check.
    this.#timer = this.#process.after(dueMs - this.#process.monotonicMs() + 1, () => {
      this.#dueMs = Number.POSITIVE_INFINITY
      const nowMs = this.#process.monotonicMs()
      const dueTimes = Array.from(this.connections, (connection) => connection.check(nowMs))
      this.checkBy(Math.min(...dueTimes))
    })
  }
}

interface IdlePeriod extends KeepaliveIntervals {
  readonly onEnd: (silentMs: number | undefined) => void
  sent: number
  sentMs: number
  /** The number of keepalives consumed in earlier idle periods. */
  readonly consumedBefore: number
  receivedMs: number
  checkedMs: number
}

type BaseArguments = ConstructorParameters<typeof IdleKeepalive>

/** Extends the real class only because sessions recognise it with `instanceof`. */
class SimulatedKeepalive extends IdleKeepalive {
  readonly #socket: SimulatedSocket
  readonly #timer: KeepaliveTimer
  #period: IdlePeriod | undefined
  /** Number of keepalives that were consumed in idle mode, which the session never sees. */
  #consumed = 0
  /** The socket's keepalive count at the last check. */
  #seen = 0
  #batchSize = FIRST_BATCH_SIZE

  constructor(socket: SimulatedSocket, timer: KeepaliveTimer) {
    super(...([undefined, { wire: {} }] as unknown as BaseArguments))
    this.#socket = socket
    this.#timer = timer
    socket.onActivity = () => this.end()
  }

  override get inIdleMode(): boolean {
    return this.#period !== undefined
  }

  override get messageCount(): number {
    return 0
  }

  override get supportsIdleMode(): boolean {
    return true
  }

  get bytesRead(): number {
    const count = this.inIdleMode ? this.#seen : this.#socket.keepalives
    return (count - this.#consumed) * KEEPALIVE_BYTES
  }

  override begin(
    intervals: KeepaliveIntervals,
    _isSecond: boolean,
    onEnd: (silentMs: number | undefined) => void,
  ): boolean {
    if (this.inIdleMode || !this.#socket.isOpen) return false
    const nowMs = this.#socket.local.process.monotonicMs()
    this.#period = {
      ...intervals,
      onEnd,
      sent: 0,
      sentMs: nowMs,
      consumedBefore: this.#consumed,
      receivedMs: nowMs,
      checkedMs: nowMs,
    }
    this.#seen = this.#socket.keepalives
    this.#timer.connections.add(this)
    this.#timer.checkBy(this.check(nowMs))
    return true
  }

  override end(): void {
    const period = this.#period
    if (period === undefined) return
    this.#period = undefined
    this.#batchSize = period.sent >= FIRST_BATCH_SIZE - 4 ? LARGE_BATCH_SIZE : FIRST_BATCH_SIZE
    this.#timer.connections.delete(this)
    const silentMs = this.#socket.local.process.monotonicMs() - period.receivedMs
    period.onEnd(this.#consumed > period.consumedBefore ? silentMs : undefined)
  }

  override sendKeepalive(): void {
    if (!this.inIdleMode) this.#socket.sendKeepalive()
  }

  /** Receives, checks for silence and sends if due. Returns the time of the next check. */
  check(nowMs: number): number {
    const period = this.#period
    if (period === undefined) return Number.POSITIVE_INFINITY
    const { beatMs, silentMs } = period
    const arrived = this.#socket.keepalives - this.#seen
    const isLate = nowMs - period.checkedMs > 2 * beatMs
    if (arrived > 0) period.receivedMs = isLate ? nowMs : period.checkedMs
    this.#seen += arrived
    this.#consumed += arrived
    period.checkedMs = nowMs
    const lastBeatMs = nowMs - (nowMs % beatMs)
    const isDue = lastBeatMs - period.sentMs >= beatMs / 4
    if (nowMs - period.receivedMs >= silentMs || (isDue && period.sent === this.#batchSize)) {
      this.end()
      return Number.POSITIVE_INFINITY
    }
    if (isDue) {
      this.#socket.sendKeepalive()
      period.sent += 1
      period.sentMs = nowMs
    }
    return Math.min(lastBeatMs + beatMs, period.receivedMs + silentMs)
  }
}

/** Returns the properties through which a session finds a connection's socket and idle mode. */
export function idleModeProperties(socket: SimulatedSocket, timer: KeepaliveTimer): object {
  const idleKeepalive = new SimulatedKeepalive(socket, timer)
  const bytesRead = { get: () => idleKeepalive.bytesRead }
  return { idleKeepalive, socket: Object.create(Socket.prototype, { bytesRead }) as Socket }
}
