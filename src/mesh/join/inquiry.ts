/**
 * A single request and response for a node that is not a member. This is how a removed node learns
 * of its removal, since members no longer keep links to it. Its key is authenticated as on any
 * connection.
 */
import type { Connection } from '@libp2p/interface'
import type { Clock } from '../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import { ipOf } from '../addresses.ts'
import type { Host } from '../transport/host.ts'
import { JoinExchange } from './join-exchange.ts'
import { JOIN_MESSAGE_BYTES_MAX } from './join-message.ts'
import { callerIdentity, expectType } from './join-server.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import type { Member } from '../interfaces.ts'

export const INQUIRY_PROTOCOL = '/skein/inquiry/1'

/** Timeout for the whole exchange, which may wait for Raft. */
const INQUIRY_TIMEOUT_MS = 5_000

/**
 * Maximum number of concurrent inquiries. Further ones are rejected, and the requester retries
 * later.
 */
const INQUIRIES_MAX = 4

/** Answers an inquiry from `nodeId`, which need not be a member. */
export type InquiryHandler = (body: unknown, nodeId: string, address?: string) => Promise<unknown>

/** The body of an inquiry and the signal that aborts it. */
export interface Inquiry {
  readonly body: unknown
  readonly signal: AbortSignal
}

/** Answers inquiries. */
export class InquiryServer {
  readonly #clock: Clock
  readonly #handler: InquiryHandler
  #running = 0

  constructor(clock: Clock, handler: InquiryHandler) {
    this.#clock = clock
    this.#handler = handler
  }

  /** Serves one inquiry stream. Never rejects: an error aborts the stream. */
  async onStream(stream: MuxedStream, connection: Connection): Promise<void> {
    const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
    this.#running += 1
    try {
      if (this.#running > INQUIRIES_MAX)
        throw new SwarmError('RESOURCE_EXHAUSTED', 'inquiry: too many concurrent inquiries')
      using timeout = deadline(this.#clock, INQUIRY_TIMEOUT_MS, 'inquiry')
      const { signal } = timeout
      const { body } = expectType(await exchange.receive(signal), 'inquiry')
      const { nodeId } = callerIdentity(connection)
      const address = ipOf(connection.remoteAddr.toString())
      const result = await rejectOnAbort(signal, this.#handler(body, nodeId, address))
      await exchange.send({ type: 'finding', body: result })
      await exchange.close(signal)
    } catch (error) {
      exchange.abort(error instanceof Error ? error : new Error(errorText(error)))
    } finally {
      this.#running -= 1
    }
  }
}

/**
 * Sends an inquiry to `member` over a dedicated connection and returns the response.
 * @throws UNAVAILABLE if the member is unreachable or does not respond, or the signal's reason
 */
export async function inquire(
  components: { readonly host: Host; readonly clock: Clock },
  member: Member,
  inquiry: Inquiry,
): Promise<unknown> {
  const subject = `inquiry to node ${member.nodeId}`
  let cause: unknown
  for (const address of member.addresses) {
    using timeout = deadline(components.clock, INQUIRY_TIMEOUT_MS, subject, inquiry.signal)
    try {
      const connection = await components.host.dial(address, member.peerId, timeout.signal)
      return await sendInquiry(connection, inquiry.body, timeout.signal)
    } catch (error) {
      if (isSwarmError(inquiry.signal.reason)) throw inquiry.signal.reason
      cause = error
    }
  }
  throw new SwarmError('UNAVAILABLE', `${subject}: no response`, { cause })
}

async function sendInquiry(
  connection: Connection,
  body: unknown,
  signal: AbortSignal,
): Promise<unknown> {
  let stream: MuxedStream | undefined
  try {
    stream = await connection.newStream(INQUIRY_PROTOCOL, { signal })
    const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
    await exchange.send({ type: 'inquiry', body })
    return expectType(await exchange.receive(signal), 'finding').body
  } finally {
    // libp2p merges concurrent dials to a peer, so a link may be using this connection too.
    const isShared = connection.streams.some((other) => other !== stream)
    const done = new SwarmError('ABORTED', 'inquiry: done')
    if (isShared) stream?.abort(done)
    else connection.abort(done)
  }
}
