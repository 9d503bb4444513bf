/**
 * One question of a node that is no member, and one answer. It is how a node that was removed
 * learns of it: members talk on links, which it no longer gets. Its key is proven as everywhere.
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

/** Besides joining, all that strangers reach. */
export const INQUIRY_PROTOCOL = '/skein/inquiry/1'

/** Time for the question and the answer, which may wait for Raft. */
const INQUIRY_TIMEOUT_MS = 5_000

/** Questions at the same time; more are refused, and who asks tries again later. */
const INQUIRIES_MAX = 4

/** Answers the node `nodeId`, which is no member as far as the mesh knows. */
export type InquiryHandler = (body: unknown, nodeId: string) => Promise<unknown>

/** What is asked, and for how long. */
export interface Question {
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

  /** Takes a stream of the protocol. Never rejects: an error ends the stream. */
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
 * What `member` answers, on a connection of its own.
 * @throws UNAVAILABLE it cannot be reached, or does not answer · the signal's reason
 */
export async function inquire(
  parts: { readonly host: Host; readonly clock: Clock },
  member: Member,
  question: Question,
): Promise<unknown> {
  const subject = `inquiry at node ${member.nodeId}`
  let cause: unknown
  for (const address of member.addresses) {
    using limit = deadline(parts.clock, INQUIRY_TIMEOUT_MS, subject, question.signal)
    try {
      const connection = await parts.host.dial(address, member.peerId, limit.signal)
      return await inquireOn(connection, question.body, limit.signal)
    } catch (error) {
      if (isSwarmError(question.signal.reason)) throw question.signal.reason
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
