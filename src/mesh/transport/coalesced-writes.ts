/**
 * Fewer and larger writes on a libp2p connection, on both sides of the encrypter:
 * - below it, what it gives at once leaves in one system call. libp2p hands the pieces of an
 *   encrypted message (length, cipher text, tag) to the socket one by one, and each becomes a call
 *   and a packet; joining them costs a copy of 64 KiB at most;
 * - above it, the multiplexer's window updates wait for the next frame
 *   (`delayed-window-updates.ts`).
 * Two costs of every message are taken away besides: Noise's decoder throws and catches an error
 * after each message, when no further one follows (15 µs, most of it the stack trace); and events
 * that nobody listens to are not made.
 * With 16 small writes of raft-ts in flight, this halves the processor time of each.
 */
import type { MessageStream } from '@libp2p/interface'
import { aroundSecuring, type MakeEncrypter } from './handshake-hooks.ts'
import { DelayedWindowUpdates } from './delayed-window-updates.ts'

/** Bytes of the length that precedes each message of Noise. */
const LENGTH_BYTES = 2
/** No message of Noise is so long: a decoder that is told of one waits for more bytes. */
const MORE_THAN_ANY_BYTES = 0x1_0000

/** The same encrypter, writing less often. `windowBytes`: the least window of a stream above. */
export function coalesceWrites<C, E>(
  make: MakeEncrypter<C, E>,
  windowBytes: number,
): MakeEncrypter<C, E> {
  return aroundSecuring(make, {
    before: (connection) => {
      joinWrites(connection)
      skipUnheardEvents(connection)
    },
    after: (secured) => {
      delayWindowUpdates(secured, windowBytes)
      waitWithoutErrors(secured)
      skipUnheardEvents(secured)
    },
  })
}

function joinWrites(connection: MessageStream): void {
  const send = connection.send.bind(connection)
  connection.send = (data) => send(data instanceof Uint8Array ? data : data.subarray())
}

function delayWindowUpdates(connection: MessageStream, windowBytes: number): void {
  const updates = new DelayedWindowUpdates(windowBytes, connection.send.bind(connection))
  connection.send = (data) => updates.send(data) ?? !connection.writableNeedsDrain
}

/** What is read of a buffer that may hold the next message's length. */
interface Lengths {
  readonly byteLength: number
  get(index: number): number
}

/** Replaces how the length is read; a Noise of another make than this one stays as it is. */
function waitWithoutErrors(connection: MessageStream): void {
  const decoder: unknown = 'decoder' in connection ? connection.decoder : undefined
  if (typeof decoder !== 'object' || decoder === null || !('lengthDecoder' in decoder)) return
  decoder.lengthDecoder = (buffer: Lengths): number =>
    buffer.byteLength < LENGTH_BYTES ? MORE_THAN_ANY_BYTES : buffer.get(0) * 0x100 + buffer.get(1)
}

function skipUnheardEvents(connection: MessageStream): void {
  const dispatch = connection.safeDispatchEvent.bind(connection)
  connection.safeDispatchEvent = (type, detail) =>
    connection.listenerCount(type) === 0 || dispatch(type, detail)
}
