/**
 * Adapts a mesh connection to a Node stream, so that one relay serves both local and remote
 * backends. It preserves half-close and backpressure: `read` pulls one chunk at a time, and `write`
 * waits for the mesh.
 */
import { Duplex } from 'node:stream'
import type { RemoteConnection } from '../interfaces.ts'

/**
 * Wraps `connection` in a stream. Destroying the stream aborts the connection, unless it has
 * already ended in both directions.
 *
 * A peer can vanish at any moment, including before a caller has attached its listeners and after
 * it has removed them. The stream therefore never raises an unhandled `error` event. Instead it
 * closes, passes the error to any listener, reader or writer, and keeps the error in `errored`.
 */
export function toDuplex(connection: RemoteConnection): Duplex {
  const chunks = connection.source[Symbol.asyncIterator]()
  const ended = { local: false, remote: false }
  const stream = new Duplex({
    allowHalfOpen: true,
    read: () => void pull(),
    write: (chunk: Uint8Array, _encoding, done) =>
      void notifyWhenSettled(connection.write(chunk), done),
    final(done) {
      ended.local = true
      void notifyWhenSettled(connection.end(), done)
    },
    destroy(error, done) {
      if (!ended.local || !ended.remote) connection.abort(error ?? new Error('connection: closed'))
      done(error)
    },
  })
  stream.on('error', () => {})
  async function pull(): Promise<void> {
    try {
      const next = await chunks.next()
      ended.remote = next.done === true
      stream.push(next.done === true ? null : next.value)
    } catch (error) {
      stream.destroy(asError(error))
    }
  }
  return stream
}

/** Reports the outcome of `promise` through a Node-style callback. */
async function notifyWhenSettled(
  promise: Promise<void>,
  done: (error?: Error) => void,
): Promise<void> {
  try {
    await promise
  } catch (error) {
    done(asError(error))
    return
  }
  done()
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error))
}
