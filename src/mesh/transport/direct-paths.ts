/**
 * Shortcuts through libp2p's message streams. A message passes through three of them (the socket,
 * Noise and a Yamux stream), and each appends it to a buffer list, takes it out again and
 * dispatches events, which together cost more than encrypting and sending it. A shortcut is taken
 * only while the stream is open and has nothing buffered, so order and flow control remain
 * libp2p's.
 *
 * Source: `abstract-message-stream.ts` in `@libp2p/utils`, whose version is pinned.
 */
import type { Socket } from 'node:net'
import type { MessageStream, Stream } from '@libp2p/interface'
import type { StreamBytes } from './muxed-stream.ts'

/** The protected members of `AbstractMessageStream`. */
interface StreamInternals extends Stream {
  sendingData: boolean
  processSendQueue(): boolean
  onData(data: StreamBytes): void
}

/** Returns the bytes as one buffer, which is a copy only if they were in several. */
export function joined(data: StreamBytes): Uint8Array {
  return data instanceof Uint8Array ? data : data.subarray()
}

/**
 * Passes outgoing bytes straight to `write`, if `accepts` their length. `write` returns false if
 * the stream must wait for `drain` before it sends more.
 */
export function sendDirectly(
  target: MessageStream,
  write: (bytes: Uint8Array) => boolean,
  accepts = (_length: number): boolean => true,
): void {
  const stream = target as StreamInternals
  const sendBuffered = stream.send.bind(stream)
  stream.send = (data) => {
    const bytes = joined(data)
    const isBusy = stream.sendingData || stream.writableNeedsDrain || stream.writeBufferLength > 0
    if (isBusy || stream.writeStatus !== 'writable' || bytes.length === 0 || !accepts(bytes.length))
      return sendBuffered(bytes)
    stream.sendingData = true
    try {
      if (!write(bytes)) stream.writableNeedsDrain = true
    } catch (error) {
      stream.abort(error as Error)
      throw error
    } finally {
      stream.sendingData = false
    }
    // Anything that was sent during `write` has been buffered.
    return stream.writeBufferLength > 0 ? stream.processSendQueue() : !stream.writableNeedsDrain
  }
}

/** Passes incoming bytes straight to `read`, which stands for the stream's `message` listeners. */
export function receiveDirectly(target: MessageStream, read: (bytes: Uint8Array) => void): void {
  const stream = target as StreamInternals
  const receiveBuffered = stream.onData.bind(stream)
  stream.onData = (data) => {
    const isOpen = stream.readStatus === 'readable' && stream.remoteWriteStatus === 'writable'
    if (!isOpen || stream.readBufferLength > 0 || stream.listenerCount('message') === 0) {
      receiveBuffered(data)
      return
    }
    const bytes = joined(data)
    if (bytes.length > 0) read(bytes)
  }
}

/**
 * Takes the shortcuts between a socket and the stream on top of it. libp2p would write each piece
 * of a message separately, at the cost of a packet each. Node would schedule a tick after each read
 * in order to ask for more, although a socket keeps reading until it is paused.
 */
export function useSocketDirectly(wire: MessageStream, socket: Socket): void {
  sendDirectly(wire, (bytes) => socket.write(bytes))
  const pushBuffered = socket.push.bind(socket)
  socket.push = (chunk: unknown) => {
    if (chunk === null || socket.readableFlowing !== true || socket.readableLength > 0)
      return pushBuffered(chunk)
    socket.emit('data', chunk)
    return true
  }
}
