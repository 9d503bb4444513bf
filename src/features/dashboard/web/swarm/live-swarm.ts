/** Follows the stream of changes, reconnects when it breaks, and tracks the age of the data. */
import { HEARTBEAT_MS, type ChangeFrame } from '../../../../api/changes/change-json.ts'
import { backoffMs } from '../../../../base/backoff.ts'
import { messageOf, type Api } from '../api/api.ts'
import { LineSplitter } from '../api/line-splitter.ts'
import { Observable } from '../observable.ts'
import { EMPTY_STATE, applyFrame } from './swarm-state.ts'

/** A cut link closes nothing, so silence is the only sign of it. */
const SILENCE_MS_MAX = 2.5 * HEARTBEAT_MS
const RETRY_RANGE = { minMs: 500, maxMs: 5_000 }
const TICK_MS = 1_000

export type Connection =
  | { readonly type: 'connecting' }
  | { readonly type: 'connected' }
  | { readonly type: 'lost'; readonly reason: string }

/** The age of the swarm's state. */
export interface Currency {
  /** Whether the node had contact with a leader when it sent its last frame. */
  readonly hasLeader: boolean
  /** When the state was last known to be current, by the node's clock. Absent if unknown. */
  readonly asOfMs: number | undefined
}

export class LiveSwarm {
  readonly state = new Observable(EMPTY_STATE)
  readonly connection = new Observable<Connection>({ type: 'connecting' })
  /** Undefined until the first frame arrives. */
  readonly currency = new Observable<Currency | undefined>(undefined)
  /** Changes once a second, for text that shows an age. */
  readonly ticks = new Observable(0)
  readonly #api: Api
  /** The node's clock minus the browser's, either of which may be wrong. */
  #clockOffsetMs = 0
  #failures = 0
  #closeStream: (() => void) | undefined
  /** Either detects silence or starts the next attempt. */
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(api: Api) {
    this.#api = api
  }

  /** Returns a function that stops following. */
  start(): () => void {
    const ticker = setInterval(() => this.ticks.set(this.ticks.value + 1), TICK_MS)
    this.#connect()
    return () => {
      clearInterval(ticker)
      clearTimeout(this.#timer)
      this.#closeStream?.()
    }
  }

  /** Returns the current time by the node's clock. */
  nowMs(): number {
    return Date.now() + this.#clockOffsetMs
  }

  #connect(): void {
    const splitter = new LineSplitter()
    const expectData = (): void =>
      this.#schedule(SILENCE_MS_MAX, () => this.#onLost('The node has stopped responding.'))
    expectData()
    this.#closeStream = this.#api.stream('/skein/changes', {
      onData: (chunk) => {
        expectData()
        for (const line of splitter.push(chunk)) this.#onFrame(JSON.parse(line) as ChangeFrame)
      },
      onEnd: (error) => this.#onLost(error ? messageOf(error) : 'The daemon has stopped.'),
    })
  }

  #onFrame(frame: ChangeFrame): void {
    const timeMs = Date.parse(frame.Time)
    const { IsCurrent, AgeMs = IsCurrent ? 0 : undefined } = frame.Freshness
    const isFirst = this.connection.value.type !== 'connected'
    this.#clockOffsetMs = timeMs - Date.now()
    this.#failures = 0
    // Each stream begins with the recent events, which would otherwise be listed twice.
    this.state.set(applyFrame(isFirst ? EMPTY_STATE : this.state.value, frame))
    const asOfMs = AgeMs === undefined ? undefined : timeMs - AgeMs
    this.currency.set({ hasLeader: IsCurrent, asOfMs })
    if (isFirst) this.connection.set({ type: 'connected' })
  }

  #onLost(reason: string): void {
    this.#closeStream?.()
    this.connection.set({ type: 'lost', reason })
    this.#schedule(backoffMs(this.#failures++, RETRY_RANGE), () => this.#connect())
  }

  #schedule(delayMs: number, action: () => void): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(action, delayMs)
  }
}
