/**
 * Makes a libp2p connection write less often, on both sides of the encrypter:
 * - Below the encrypter, each encrypted message is sent in one system call. libp2p would pass the
 *   pieces (length, ciphertext, tag) to the socket separately, costing a call and a packet each.
 *   Joining them costs a copy of at most 64 KiB.
 * - Above the encrypter, the multiplexer's window updates wait for the next frame
 *   (`delayed-window-updates.ts`).
 *
 * Two other per-message costs are also removed: the error that Noise's decoder throws and catches
 * whenever no further message follows (15 µs, mostly for the stack trace), and events that have no
 * listeners. With 16 small raft-ts writes in flight, these changes halve the CPU time per write.
 */
import type { MessageStream } from '@libp2p/interface'
import { withHandshakeHooks, type EncrypterFactory } from './handshake-hooks.ts'
import { DelayedWindowUpdates } from './delayed-window-updates.ts'

/** Size of the length prefix of each Noise message. */
const LENGTH_BYTES = 2
/**
 * Longer than any Noise message, so reporting this length makes the decoder wait for more bytes.
 */
const INCOMPLETE_LENGTH = 0x1_0000

/** Wraps an encrypter so that it writes less often. `windowBytes` is the smallest stream window. */
export function coalesceWrites<C, E>(
  factory: EncrypterFactory<C, E>,
  windowBytes: number,
): EncrypterFactory<C, E> {
  return withHandshakeHooks(factory, {
    before: (connection) => {
      joinWrites(connection)
      skipEventsWithoutListeners(connection)
    },
    after: (secured) => {
      delayWindowUpdates(secured, windowBytes)
      avoidDecoderErrors(secured)
      skipEventsWithoutListeners(secured)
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

/** The part of a buffer's interface that is needed to read a length prefix. */
interface ByteBuffer {
  readonly byteLength: number
  get(index: number): number
}

/**
 * Replaces the decoder's length parser. Does nothing if Noise's internals differ from those
 * expected.
 */
function avoidDecoderErrors(connection: MessageStream): void {
  const decoder: unknown = 'decoder' in connection ? connection.decoder : undefined
  if (typeof decoder !== 'object' || decoder === null || !('lengthDecoder' in decoder)) return
  decoder.lengthDecoder = (buffer: ByteBuffer): number =>
    buffer.byteLength < LENGTH_BYTES ? INCOMPLETE_LENGTH : buffer.get(0) * 0x100 + buffer.get(1)
}

function skipEventsWithoutListeners(connection: MessageStream): void {
  const dispatch = connection.safeDispatchEvent.bind(connection)
  connection.safeDispatchEvent = (type, detail) =>
    connection.listenerCount(type) === 0 || dispatch(type, detail)
}
