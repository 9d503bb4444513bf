/**
 * An in-process network for tests and simulations. Links can be cut in one or both directions, and
 * messages dropped or delayed. Every batch goes through the codec, so no object is shared by
 * accident. Delivery is ordered per link and always asynchronous.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { RaftError } from '../../base/errors.ts'
import type { EntryId } from '../../core/log/entry.ts'
import type { Message } from '../../core/message.ts'
import {
  decodeMessages,
  decodeTransferHeader,
  encodeMessages,
  encodeTransferHeader,
} from '../wire/codec.ts'
import type { ServerId, SnapshotTransfer, Transport, TransportHandler } from '../interfaces.ts'

/** Returns true for messages that should be dropped. */
type DropRule = (from: ServerId, to: ServerId, message: Message) => boolean

/** Connects the transports within one process. */
export class MemoryNetwork {
  readonly #clock: Clock
  readonly #handlers = new Map<ServerId, TransportHandler>()
  readonly #blockedLinks = new Set<string>()
  #drop: DropRule = () => false
  #snapshotsToBreak = 0
  #chunksBeforeBreak: () => number = () => 0
  #chunksToDamage = 0
  /** Snapshot bytes transferred so far, including chunk headers. */
  snapshotBytes = 0
  /** One-way delay of each message. */
  latencyMs = 1
  /** Time taken to transfer each snapshot chunk. */
  snapshotChunkMs = 0
  /** Messages delivered so far. */
  delivered = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Creates a transport for node `id`. It replaces the node's previous, closed transport, if any.
   */
  transport(id: ServerId): Transport {
    return new MemoryTransport(this, id)
  }

  /** Blocks all traffic from `from` to `to`. */
  cutOneWay(from: ServerId, to: ServerId): void {
    this.#blockedLinks.add(linkName(from, to))
  }

  /** Blocks all traffic between the nodes in `left` and those in `right`. */
  cut(left: readonly ServerId[], right: readonly ServerId[]): void {
    for (const a of left) {
      for (const b of right) {
        this.cutOneWay(a, b)
        this.cutOneWay(b, a)
      }
    }
  }

  /** Restores all links and removes the drop rule. */
  heal(): void {
    this.#blockedLinks.clear()
    this.#drop = () => false
  }

  /** Drops the messages that match `rule`. */
  drop(rule: DropRule): void {
    this.#drop = rule
  }

  /** Simulates a crash of `id`: every other node sees its connection close. */
  crash(id: ServerId): void {
    this.#handlers.delete(id)
    for (const handler of this.#handlers.values()) {
      this.#clock.after(this.latencyMs, () => handler.onUnreachable(id, 'closed'))
    }
  }

  /** Closes the connection between two running nodes once. */
  closeLink(a: ServerId, b: ServerId): void {
    this.#handlers.get(a)?.onUnreachable(b, 'closed')
    this.#handlers.get(b)?.onUnreachable(a, 'closed')
  }

  /** Tells `id` that it has lost `peer` without learning why, as when a relay ends a tunnel. */
  loseLink(id: ServerId, peer: ServerId): void {
    this.#handlers.get(id)?.onUnreachable(peer, 'timeout')
  }

  /** Breaks the next `count` snapshot transfers, each after `chunks()` chunks. */
  breakSnapshots(count: number, chunks: () => number = () => 0): void {
    this.#snapshotsToBreak = count
    this.#chunksBeforeBreak = chunks
  }

  /** Corrupts the next `count` snapshot chunks in transit. */
  damageChunks(count: number): void {
    this.#chunksToDamage = count
  }

  /**
   * Returns the copy of `chunk` that the receiver gets. The copy is corrupted if `damageChunks`
   * requested that.
   */
  carried(chunk: Uint8Array): Uint8Array {
    const arrived = new Uint8Array(chunk)
    this.snapshotBytes += chunk.length
    if (this.#chunksToDamage > 0) {
      this.#chunksToDamage -= 1
      const middle = arrived.length >> 1
      arrived[middle] = (arrived[middle] ?? 0) ^ 1
    }
    return arrived
  }

  /** Waits for the network latency. */
  carry(): Promise<void> {
    return delay(this.#clock, this.latencyMs)
  }

  async carryChunk(): Promise<void> {
    if (this.snapshotChunkMs > 0) await delay(this.#clock, this.snapshotChunkMs)
  }

  /** Returns the number of chunks after which the next transfer should break. */
  takeBreak(): number {
    if (this.#snapshotsToBreak === 0) return Number.POSITIVE_INFINITY
    this.#snapshotsToBreak -= 1
    return this.#chunksBeforeBreak()
  }

  attach(id: ServerId, handler: TransportHandler): void {
    this.#handlers.set(id, handler)
  }

  detach(id: ServerId, handler: TransportHandler | undefined): void {
    if (handler !== undefined && this.#handlers.get(id) === handler) this.#handlers.delete(id)
  }

  isCut(from: ServerId, to: ServerId): boolean {
    return this.#blockedLinks.has(linkName(from, to))
  }

  /** Returns the handler of `to`, or `undefined` if the link is cut or the node is down. */
  reach(from: ServerId, to: ServerId): TransportHandler | undefined {
    return this.isCut(from, to) ? undefined : this.#handlers.get(to)
  }

  deliver(from: ServerId, to: ServerId, messages: readonly Message[]): void {
    const undropped = messages.filter((message) => !this.#drop(from, to, message))
    if (undropped.length === 0 || this.isCut(from, to)) return
    const frame = encodeMessages(undropped)
    this.#clock.after(this.latencyMs, () => {
      const handler = this.reach(from, to)
      if (handler === undefined) return
      this.delivered += undropped.length
      for (const message of decodeMessages(frame)) handler.onMessage(from, message)
    })
  }
}

class MemoryTransport implements Transport {
  readonly #network: MemoryNetwork
  readonly #id: ServerId
  #handler: TransportHandler | undefined

  constructor(network: MemoryNetwork, id: ServerId) {
    this.#network = network
    this.#id = id
  }

  start(handler: TransportHandler): void {
    this.#handler = handler
    this.#network.attach(this.#id, handler)
  }

  send(to: ServerId, messages: readonly Message[]): void {
    if (this.#handler !== undefined) this.#network.deliver(this.#id, to, messages)
  }

  async sendSnapshot(
    to: ServerId,
    transfer: SnapshotTransfer,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<void> {
    const handler = this.#network.reach(this.#id, to)
    if (handler === undefined) throw new RaftError('UNAVAILABLE', `server ${to} is unreachable`)
    const offer = decodeTransferHeader(encodeTransferHeader(transfer))
    await handler.onSnapshot(this.#id, {
      ...offer,
      read: (offset) => this.#streamChunks(to, transfer.read(offset), signal),
    })
  }

  async forward(
    to: ServerId,
    command: Uint8Array,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<EntryId> {
    await this.#network.carry()
    const handler = this.#network.reach(this.#id, to)
    if (handler?.onCommand === undefined) {
      throw new RaftError('UNAVAILABLE', `server ${to} is unreachable`)
    }
    const entryId = await handler.onCommand(this.#id, new Uint8Array(command))
    await this.#network.carry()
    signal.throwIfAborted()
    if (this.#network.reach(to, this.#id) !== undefined) return entryId
    throw new RaftError('TIMED_OUT', `server ${to}: the response was lost`)
  }

  async *#streamChunks(
    to: ServerId,
    source: AsyncIterable<Uint8Array>,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    let chunksLeft = this.#network.takeBreak()
    for await (const chunk of source) {
      signal.throwIfAborted()
      await this.#network.carryChunk()
      if (chunksLeft <= 0 || this.#network.reach(this.#id, to) === undefined) {
        throw new RaftError('UNAVAILABLE', `server ${to} is unreachable`)
      }
      chunksLeft -= 1
      yield this.#network.carried(chunk)
    }
  }

  async close(): Promise<void> {
    this.#network.detach(this.#id, this.#handler)
    this.#handler = undefined
  }
}

function linkName(from: ServerId, to: ServerId): string {
  return `${from} -> ${to}`
}
