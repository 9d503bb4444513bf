/**
 * A single request and response for a node that is not a member. This is how a removed node learns
 * of its removal, since it no longer gets the links that members use. Its key is authenticated as
 * on any connection.
 */
import type { Connection } from '@libp2p/interface'
import type { Clock } from '../../base/clock.ts'
import { deadline, within } from '../../base/deadline.ts'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import type { Host } from '../transport/host.ts'
import { JoinExchange } from './join-exchange.ts'
import { JOIN_MESSAGE_BYTES_MAX } from './join-message.ts'
import { callerOf, expectType } from './join-server.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import type { Member } from '../ports.ts'

/** The only protocol besides joining that non-members can reach. */
export const INQUIRY_PROTOCOL = '/skein/inquiry/1'

/** Timeout for the whole exchange, which may wait for Raft. */
const INQUIRY_TIMEOUT_MS = 5_000

/**
 * Maximum number of concurrent inquiries. Further ones are rejected, and the requester retries
 * later.
 */
const INQUIRIES_MAX = 4

/** Answers an inquiry from `nodeId`, which the mesh does not know as a member. */
export type InquiryHandler = (body: unknown, nodeId: string) => Promise<unknown>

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
      if (this.#running > INQUIRIES_MAX) throw new SwarmError('RESOURCE_EXHAUSTED', 'inquiry: busy')
      using limit = deadline(this.#clock, INQUIRY_TIMEOUT_MS, 'inquiry')
      const { signal } = limit
      const { body } = expectType(await exchange.receive(signal), 'inquiry')
      const { nodeId } = callerOf(connection)
      const finding = await within(signal, this.#handler(body, nodeId))
      await exchange.send({ type: 'finding', body: finding })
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
  parts: { readonly host: Host; readonly clock: Clock },
  member: Member,
  inquiry: Inquiry,
): Promise<unknown> {
  const subject = `inquiry at node ${member.nodeId}`
  let cause: unknown
  for (const address of member.addresses) {
    using limit = deadline(parts.clock, INQUIRY_TIMEOUT_MS, subject, inquiry.signal)
    try {
      const connection = await parts.host.dial(address, member.peerId, limit.signal)
      return await inquireOn(connection, inquiry.body, limit.signal)
    } catch (error) {
      if (isSwarmError(inquiry.signal.reason)) throw inquiry.signal.reason
      cause = error
    }
  }
  throw new SwarmError('UNAVAILABLE', `${subject}: no answer`, { cause })
}

async function inquireOn(
  connection: Connection,
  body: unknown,
  signal: AbortSignal,
): Promise<unknown> {
  try {
    const stream = await connection.newStream(INQUIRY_PROTOCOL, { signal })
    const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
    await exchange.send({ type: 'inquiry', body })
    return expectType(await exchange.receive(signal), 'finding').body
  } finally {
    connection.abort(new SwarmError('ABORTED', 'inquiry: done'))
  }
}
