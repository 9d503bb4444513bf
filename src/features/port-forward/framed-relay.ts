/**
 * Carries a TCP connection over an API session. The CLI and the task's node both run this.
 *
 * Data travels in frames, and an empty frame is a half-close. The end of the session itself cannot
 * serve as one: `ssh` and the relay between nodes also end it when they fail, and a truncated
 * transfer would look complete. A session that ends early therefore resets the TCP connection.
 */
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import { readFrames } from '../../formats/log-stream.ts'
import { FRAME_STREAMS, frame } from '../../http/stream-frames.ts'

/**
 * Resolves when both directions have ended. The caller then closes the session.
 * @throws ABORTED if the session ends first, the error that the peer sent, or that of either stream
 */
export async function relayFrames(socket: Socket, session: Duplex): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const send = async (): Promise<void> => {
    for await (const chunk of chunksOf(socket)) await write(session, dataFrame(chunk))
    await write(session, dataFrame(new Uint8Array()))
  }
  const received = Promise.withResolvers<void>()
  const receive = async (): Promise<void> => {
    for await (const { bytes } of readFrames(untilLost(session))) {
      if (bytes.length > 0) await write(socket, bytes)
      else socket.end(received.resolve)
    }
  }
  socket.setNoDelay().on('error', reject)
  session.on('error', reject)
  // Either stream can be destroyed while both loops are waiting for the other one.
  socket.once('close', () => (socket.readableEnded && socket.writableEnded) || reject(lost()))
  session.once('close', () => session.readableEnded || reject(lost()))
  const finished = Promise.all([send(), received.promise]).then(() => resolve(), reject)
  // Reading continues after the half-close, in order to notice a peer that has disconnected.
  receive().catch((error: unknown) =>
    socket.readableEnded && socket.writableEnded ? finished : reject(error),
  )
  try {
    await promise
  } catch (error) {
    reset(socket)
    throw error
  }
}

/** Closes a connection so that its peer sees an error, and not the end of the data. */
export function reset(socket: Socket): void {
  // libuv refuses to reset a socket while it is shutting down.
  if (socket.writableEnded) socket.destroy()
  else if (!socket.destroyed) socket.resetAndDestroy()
}

function dataFrame(payload: Uint8Array): Uint8Array {
  return frame(FRAME_STREAMS.stdout, payload)
}

function chunksOf(stream: Duplex): AsyncIterable<Uint8Array> {
  return stream.iterator({ destroyOnReturn: false })
}

async function* untilLost(session: Duplex): AsyncGenerator<Uint8Array> {
  yield* chunksOf(session)
  throw lost()
}

function lost(): SwarmError {
  return new SwarmError('ABORTED', 'the connection was lost')
}

/** Waits until the stream has taken the bytes, so that a slow reader slows down the sender. */
function write(stream: Duplex, bytes: Uint8Array): Promise<void> {
  return new Promise((resolve, reject) => {
    stream.write(bytes, (error) => (error ? reject(error) : resolve()))
  })
}
