/**
 * A netlink socket. Requests are sent in order and off the main thread. An exchange sends one or
 * more messages and reads the replies. Only one exchange runs at a time, because overlapping
 * exchanges would consume each other's replies.
 *
 * - `request` sends one message and returns the kernel's replies.
 * - `dump` reads a table, and starts again if it changed during the read (`NLM_F_DUMP_INTR`).
 * - `batch` sends many messages in few system calls, with one acknowledgement per chunk. The
 *   messages are independent: failures are reported by index, and the rest are executed.
 * - `transaction` sends nfnetlink messages between BEGIN and END, which makes them atomic.
 *
 * Pure modules in this folder and its subfolders encode the requests and decode the replies:
 * `generic.ts` (families), `ipvs.ts` and `ipvs-reply.ts`, `link.ts` and `link-reply.ts`, `route.ts`
 * (addresses and routes), `rule.ts`, `neighbour.ts` (also forwarding entries), `nftables.ts`,
 * `nft-element.ts` and `nft-field.ts`, `conntrack.ts` and `sock-diag.ts` (listening sockets).
 * `monitor.ts` handles events and `sysctl.ts` handles settings. The addon is loaded once, by
 * `loadNative()` in `host/addon.ts`, and passed in.
 *
 *     await using socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
 *     await socket.request(newLink({ name: 'br0' }, { kind: 'bridge' }))
 *     const links = (await socket.dump(dumpLinks())).map(decodeLink)
 *     const failures = await socket.batch(peers.map(setForwardingEntry))
 *
 * After `ENOBUFS` or `TIMED_OUT` the outcome is unknown, so dump the state and compare.
 */
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { MessageWriter, type NetlinkRequest } from './message-writer.ts'
import {
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_MIN_TYPE,
  NLM_F_ACK,
  NLM_F_DUMP,
  NLM_F_DUMP_INTR,
  eachMessage,
  readOutcome,
} from './message.ts'
import type { NetlinkMessage, Outcome } from './message.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { NetlinkError, errnoName, fromNative } from './netlink-error.ts'
import { beginBatch, endBatch } from './netfilter/nfnetlink.ts'
import { StepSlices } from '../../base/time-slices.ts'

/** The kernel's numbers for the protocols that Skein uses. */
export const PROTOCOLS = { route: 0, diag: 4, netfilter: 12, generic: 16 } as const

export type Protocol = keyof typeof PROTOCOLS

/** Replies are normally immediate. This limit only matters on a stalled machine. */
const EXCHANGE_TIMEOUT_MS = 10_000
/**
 * Receive buffer size. This is enough because even a dump of 100,000 entries is read while the
 * kernel produces it, and batches have few replies.
 */
export const RECEIVE_BYTES = 8 << 20
/** Send buffer size, which limits the request size. Larger requests fail with EMSGSIZE. */
const SEND_BYTES = 8 << 20
/**
 * Messages per chunk. A chunk takes at most 2 ms to encode, and larger chunks are less than 10 %
 * faster.
 */
const CHUNK_MESSAGES = 256
/** Maximum number of attempts to dump a table that keeps changing. */
const DUMP_ATTEMPTS_MAX = 8
/** Maximum number of queued exchanges. Further ones fail with RESOURCE_EXHAUSTED. */
const QUEUED_EXCHANGES_MAX = 4096
/** Messages (or kilobytes written) to process before yielding; about a millisecond of work. */
const STEPS_PER_SLICE = 64
const BYTES_PER_STEP = 1024
const SEQUENCE_MAX = 0x7fff_ffff

export interface SocketOptions {
  readonly protocol: Protocol
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** Defaults to {@link EXCHANGE_TIMEOUT_MS}. */
  readonly timeoutMs?: number
}

/** A message in a batch that the kernel rejected. */
interface BatchFailure {
  /** Index in the batch. */
  readonly index: number
  readonly error: NetlinkError
}

/** The replies to one exchange. */
interface Replies {
  readonly messages: readonly NetlinkMessage[]
  /** Rejected messages by sequence number. */
  readonly rejected: ReadonlyMap<number, Outcome>
  readonly isInterrupted: boolean
}

/** An exchange's sequence numbers, and its description for error messages. */
interface Exchange {
  readonly operation: string
  readonly first: number
  readonly last: number
  /**
   * Sequence number of a transaction's BEGIN message, or 0 outside a transaction. An error for that
   * message also ends the exchange.
   */
  readonly head: number
}

/** An open netlink socket. Call `close` or use `await using`. */
export class NetlinkSocket implements AsyncDisposable {
  /** The number by which the kernel knows this socket; undefined until the first reply. */
  portId: number | undefined
  readonly #native: Native
  readonly #socket: NativeSocket
  readonly #timeoutMs: number
  readonly #writer = new MessageWriter()
  readonly #slices = new StepSlices(STEPS_PER_SLICE)
  /** Sequence number of the last message; never 0. */
  #sequence = 0
  readonly #queue = new SerialQueue()
  #isClosed = false

  private constructor(native: Native, socket: NativeSocket, timeoutMs: number) {
    this.#native = native
    this.#socket = socket
    this.#timeoutMs = timeoutMs
  }

  /** Opens a socket in a namespace. @throws NetlinkError */
  static async open(native: Native, options: SocketOptions): Promise<NetlinkSocket> {
    const netns = options.netns ?? null
    const protocol = PROTOCOLS[options.protocol]
    try {
      const socket = await native.open(protocol, netns, RECEIVE_BYTES, SEND_BYTES)
      return new NetlinkSocket(native, socket, options.timeoutMs ?? EXCHANGE_TIMEOUT_MS)
    } catch (error) {
      throw fromNative(
        error,
        `open ${options.protocol} netlink in ${netns ?? 'the current namespace'}`,
      )
    }
  }

  /**
   * Sends one message and returns the replies, without the acknowledgement. @throws NetlinkError
   */
  request(request: NetlinkRequest): Promise<readonly NetlinkMessage[]> {
    return this.#enqueue(async () => {
      const exchange = this.#writeSingle(request, NLM_F_ACK)
      const replies = await this.#exchange(exchange)
      throwIfRejected(replies, exchange)
      return replies.messages
    })
  }

  /** Reads a table. @throws NetlinkError EINTR if the table keeps changing */
  async dump(request: NetlinkRequest): Promise<readonly NetlinkMessage[]> {
    for (let attempt = 0; attempt < DUMP_ATTEMPTS_MAX; attempt += 1) {
      const replies = await this.#enqueue(async () => {
        const exchange = this.#writeSingle(request, NLM_F_DUMP)
        const read = await this.#exchange(exchange)
        throwIfRejected(read, exchange)
        return read
      })
      if (!replies.isInterrupted) return replies.messages
    }
    throw new NetlinkError(
      'EINTR',
      request.operation,
      'the table changes faster than it can be read',
    )
  }

  /**
   * Sends messages in order, {@link CHUNK_MESSAGES} at a time, and returns the failures in order.
   * Other calls may run between chunks.
   * @throws NetlinkError, such as ENOBUFS, if the outcome is unknown
   */
  async batch(requests: readonly NetlinkRequest[]): Promise<readonly BatchFailure[]> {
    const failures: BatchFailure[] = []
    for (let start = 0; start < requests.length; start += CHUNK_MESSAGES) {
      const chunk = requests.slice(start, start + CHUNK_MESSAGES)
      const rejected = await this.#enqueue(() => this.#sendChunk(chunk))
      for (const { index, error } of rejected) failures.push({ index: start + index, error })
    }
    return failures
  }

  /**
   * Sends nfnetlink messages for one subsystem as a transaction. If any fails, none takes effect.
   * @throws NetlinkError for the first rejected message
   */
  transaction(subsystem: number, requests: readonly NetlinkRequest[]): Promise<void> {
    if (requests.length === 0) return Promise.resolve()
    return this.#enqueue(async () => {
      const head = this.#reserveSequences(requests.length + 2)
      const last = head + requests.length
      this.#writer.clear()
      this.#writer.message(beginBatch(subsystem), head)
      for (const [index, request] of requests.entries()) {
        const sequence = head + 1 + index
        const pause = this.#write(request, sequence, sequence === last ? NLM_F_ACK : 0)
        if (pause !== undefined) await pause
      }
      this.#writer.message(endBatch(subsystem), last + 1)
      const { operation } = at(requests, 0)
      const replies = await this.#exchange({ operation, first: head, last, head })
      const [first] = [...replies.rejected].toSorted(([a], [b]) => a - b)
      if (first === undefined) return
      const request = requests[first[0] - head - 1]
      throw toNetlinkError(request?.operation ?? `commit: ${operation}`, first[1])
    })
  }

  /** Fails the running and queued exchanges with SHUTTING_DOWN. Safe to call more than once. */
  close(): void {
    this.#isClosed = true
    this.#native.close(this.#socket)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
    await this.#queue.settled()
  }

  async #sendChunk(chunk: readonly NetlinkRequest[]): Promise<BatchFailure[]> {
    const first = this.#reserveSequences(chunk.length)
    const last = first + chunk.length - 1
    this.#writer.clear()
    for (const [index, request] of chunk.entries()) {
      const sequence = first + index
      const pause = this.#write(request, sequence, sequence === last ? NLM_F_ACK : 0)
      if (pause !== undefined) await pause
    }
    const { operation } = at(chunk, 0)
    const replies = await this.#exchange({ operation, first, last, head: 0 })
    return [...replies.rejected]
      .toSorted(([a], [b]) => a - b)
      .map(([sequence, outcome]) => {
        const index = sequence - first
        return { index, error: toNetlinkError(at(chunk, index).operation, outcome) }
      })
  }

  /**
   * Encodes one message of a batch or transaction. Returns a promise only when it is time to yield
   * to the event loop, because a promise per message would account for an eighth of all
   * allocations.
   */
  #write(request: NetlinkRequest, sequence: number, flags: number): Promise<void> | undefined {
    const before = this.#writer.length
    this.#writer.message(request, sequence, flags)
    return this.#slices.maybeYield(Math.ceil((this.#writer.length - before) / BYTES_PER_STEP))
  }

  /** Encodes an exchange of one message. */
  #writeSingle(request: NetlinkRequest, flags: number): Exchange {
    const sequence = this.#reserveSequences(1)
    this.#writer.clear()
    this.#writer.message(request, sequence, flags)
    return { operation: request.operation, first: sequence, last: sequence, head: 0 }
  }

  /** Reserves `count` consecutive sequence numbers and returns the first. */
  #reserveSequences(count: number): number {
    if (this.#sequence + count > SEQUENCE_MAX) this.#sequence = 0
    const first = this.#sequence + 1
    this.#sequence += count
    return first
  }

  /** Sends the writer's contents. The addon copies them before it returns. */
  async #exchange(exchange: Exchange): Promise<Replies> {
    const { last, head } = exchange
    try {
      const reply = await this.#native.exchange(
        this.#socket,
        this.#writer.bytes,
        last,
        head,
        this.#timeoutMs,
      )
      this.portId ??= eachMessage(reply).next().value?.portId
      return await readReplies(reply, exchange, this.#slices)
    } catch (error) {
      throw fromNative(error, exchange.operation)
    }
  }

  /** Runs `task` after all earlier tasks have finished. */
  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    if (this.#queue.size >= QUEUED_EXCHANGES_MAX) {
      const message = `netlink socket: ${QUEUED_EXCHANGES_MAX} exchanges are already queued`
      return Promise.reject(new SwarmError('RESOURCE_EXHAUSTED', message))
    }
    return this.#queue.run(() => {
      if (this.#isClosed) throw new SwarmError('SHUTTING_DOWN', 'netlink socket is closed')
      return task()
    })
  }
}

/** Classifies the messages of a reply, ignoring leftovers from an exchange that timed out. */
async function readReplies(
  reply: Uint8Array,
  exchange: Exchange,
  slices: StepSlices,
): Promise<Replies> {
  const messages: NetlinkMessage[] = []
  const rejected = new Map<number, Outcome>()
  let isInterrupted = false
  for (const message of eachMessage(reply)) {
    await slices.maybeYield()
    if (message.sequence < exchange.first || message.sequence > exchange.last) continue
    if ((message.flags & NLM_F_DUMP_INTR) !== 0 && message.type !== NLMSG_ERROR)
      isInterrupted = true
    if (message.type === NLMSG_ERROR || message.type === NLMSG_DONE) {
      const outcome = readOutcome(message)
      if (outcome.errno !== 0) rejected.set(message.sequence, outcome)
    } else if (message.type >= NLMSG_MIN_TYPE) {
      messages.push(message)
    }
  }
  return { messages, rejected, isInterrupted }
}

function toNetlinkError(operation: string, outcome: Outcome): NetlinkError {
  return new NetlinkError(errnoName(outcome.errno), operation, outcome.detail)
}

function throwIfRejected(replies: Replies, exchange: Exchange): void {
  const outcome = replies.rejected.get(exchange.last)
  if (outcome !== undefined) throw toNetlinkError(exchange.operation, outcome)
}
