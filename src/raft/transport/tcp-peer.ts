/**
 * The outgoing connections to one peer. `bulk` carries entries and their responses, and `urgent`
 * carries heartbeats and votes, so that these never queue behind entries. The two connections are
 * opened and closed together. After a failure they reconnect with backoff, or immediately if the
 * peer connects to us.
 */
import type { Clock, Timer } from '../base/clock.ts'
import { RaftError } from '../base/errors.ts'
import type { Random } from '../base/random.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Message, MessageType } from '../core/message.ts'
import { encodeMessages } from '../runtime/wire/codec.ts'
import type { ServerId } from '../runtime/interfaces.ts'
import { OutgoingCommands } from './tcp-commands.ts'
import type { CloseReason, Connection, ConnectionEvents } from './tcp-connection.ts'
import { connectTo, type Dialer } from './tcp-dial.ts'
import { FRAME } from './tcp-frames.ts'

/** Delay before reconnecting. It doubles after each failure, and jitter is added. */
const BACKOFF_MIN_MS = 20
const BACKOFF_MAX_MS = 1_000
/**
 * Maximum bytes of queued heartbeats and votes. Messages beyond this limit are dropped, and Raft
 * sends them again later.
 */
const URGENT_QUEUE_BYTES_MAX = 64 * 1024
/** Several messages are batched into one frame, up to roughly this size. */
const BATCH_BYTES_MAX = 256 * 1024
const MESSAGE_OVERHEAD_BYTES = 128
const ENTRY_OVERHEAD_BYTES = 24

const URGENT: ReadonlySet<MessageType> = new Set<MessageType>([
  'heartbeat',
  'heartbeatResp',
  'vote',
  'preVote',
  'voteResp',
  'preVoteResp',
  'timeoutNow',
])

/** Dependencies of a `TcpPeer`. */
export interface PeerComponents {
  readonly clock: Clock
  readonly random: Random
}

/** The two ends of the connection, and the callback for when it is lost. */
interface PeerSettings {
  readonly dialer: Dialer
  readonly id: ServerId
  readonly address: string
  readonly onUnreachable: (reason: CloseReason) => void
}

/** Sends to one peer. */
export class TcpPeer {
  readonly #components: PeerComponents
  readonly #settings: PeerSettings
  #lanes: { readonly bulk: Connection; readonly urgent: Connection } | undefined
  #dialling: AbortController | undefined
  #timer: Timer | undefined
  #backoffMs = BACKOFF_MIN_MS
  #closed = false
  readonly #commands: OutgoingCommands

  constructor(components: PeerComponents, settings: PeerSettings) {
    this.#components = components
    this.#settings = settings
    const { dialer, id, address } = settings
    this.#commands = new OutgoingCommands((events, signal) =>
      connectTo(dialer, { id, address, lane: 'commands' }, events, signal),
    )
    this.#dial()
  }

  get address(): string {
    return this.#settings.address
  }

  /**
   * Sends the messages from one cycle of the Raft driver. Any that do not fit in the queue are
   * dropped.
   */
  send(messages: readonly Message[]): void {
    const lanes = this.#lanes
    if (lanes === undefined) return
    let batch: Message[] = []
    let batchBytes = 0
    for (const message of messages) {
      if (URGENT.has(message.type)) {
        lanes.urgent.send(FRAME.messages, encodeMessages([message]), URGENT_QUEUE_BYTES_MAX)
        continue
      }
      const bytes = estimateBytes(message)
      if (batch.length > 0 && batchBytes + bytes > BATCH_BYTES_MAX) {
        lanes.bulk.send(FRAME.messages, encodeMessages(batch))
        batch = []
        batchBytes = 0
      }
      batch.push(message)
      batchBytes += bytes
    }
    if (batch.length > 0) lanes.bulk.send(FRAME.messages, encodeMessages(batch))
  }

  /** Forwards a command to this peer, the leader. @throws the same errors as `Transport.forward` */
  forward(command: Uint8Array, signal: AbortSignal): Promise<EntryId> {
    return this.#commands.forward(command, signal)
  }

  /** Skips the backoff. Called when the peer connects to us, which shows that it is up. */
  resetBackoff(): void {
    this.#backoffMs = BACKOFF_MIN_MS
    if (this.#timer !== undefined) this.#dial()
  }

  tick(): void {
    this.#lanes?.bulk.tick()
    this.#lanes?.urgent.tick()
    this.#commands.tick()
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
    this.#timer = undefined
    this.#dialling?.abort()
    this.#commands.close()
    const lanes = this.#lanes
    this.#lanes = undefined
    lanes?.bulk.end()
    lanes?.urgent.end()
  }

  #dial(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    const dialling = new AbortController()
    this.#dialling = dialling
    this.#connect(dialling).catch((error: unknown) => {
      if (!(error instanceof RaftError)) throw error
      if (!this.#closed) this.#onLost('timeout')
    })
  }

  async #connect(dialling: AbortController): Promise<void> {
    const bulk = await this.#open('bulk', dialling)
    try {
      const urgent = await this.#open('urgent', dialling)
      this.#lanes = { bulk, urgent }
      dialling.signal.throwIfAborted()
    } catch (error) {
      bulk.close('closed', 'the other lane failed to connect')
      throw error
    }
  }

  async #open(lane: 'bulk' | 'urgent', dialling: AbortController): Promise<Connection> {
    const { dialer, id, address } = this.#settings
    const events: ConnectionEvents = {
      onFrame: () => {
        throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected response')
      },
      onClose: (reason) => {
        dialling.abort(new RaftError('UNAVAILABLE', 'raft connection: lost a lane'))
        this.#onLost(reason)
      },
    }
    return connectTo(dialer, { id, address, lane }, events, dialling.signal)
  }

  #onLost(reason: CloseReason): void {
    const lanes = this.#lanes
    this.#lanes = undefined
    if (this.#closed || this.#timer !== undefined) return
    const { clock, random } = this.#components
    const delayMs = this.#backoffMs + random.integer(this.#backoffMs)
    this.#backoffMs = Math.min(2 * this.#backoffMs, BACKOFF_MAX_MS)
    this.#timer = clock.after(delayMs, () => this.#dial())
    lanes?.bulk.close(reason, 'the other lane closed')
    lanes?.urgent.close(reason, 'the other lane closed')
    this.#settings.onUnreachable(reason)
  }
}

function estimateBytes(message: Message): number {
  if (message.type !== 'app' && message.type !== 'prop') return MESSAGE_OVERHEAD_BYTES
  let size = MESSAGE_OVERHEAD_BYTES
  for (const entry of message.entries) size += ENTRY_OVERHEAD_BYTES + entry.data.length
  return size
}
