/**
 * Ties a client's connection to the streams of a program in a container. The client's end of stream
 * is the program's; the program's ends the connection. Who detaches by keys leaves a program that
 * goes on; whoever just goes hangs up.
 */
import type { Duplex, Readable } from 'node:stream'
import type { ProcessSession } from '../../runtime/operations/process-session.ts'
import { withoutDetachKeys } from './detach-keys.ts'
import { FRAME_STREAMS, frame } from '../http/stream-frames.ts'

/** What the client wants of the program. */
interface CarryOptions {
  readonly hasInput: boolean
  readonly hasOutput: boolean
  readonly hasErrors: boolean
  /** Absent: no keys detach. */
  readonly detachKeys?: Uint8Array | undefined
  /** Aborts when the client is gone or the server closes. */
  readonly signal: AbortSignal
}

/**
 * Resolves when all output has been written to the connection, or the client has left.
 * @throws the error of an output stream that is incomplete
 */
export async function carrySession(
  connection: Duplex,
  session: ProcessSession,
  options: CarryOptions,
): Promise<void> {
  const { signal, detachKeys } = options
  const detached = new AbortController()
  if (options.hasInput) {
    // Unread input would block the client and hide its disconnect. Output may still follow.
    const discardInput = (): void => void connection.unpipe().resume()
    session.input.on('error', discardInput).on('close', discardInput)
    const typed =
      detachKeys === undefined
        ? connection
        : connection.pipe(withoutDetachKeys(detachKeys, () => detached.abort()))
    typed.pipe(session.input)
  } else connection.resume()
  const target = { connection, ends: AbortSignal.any([signal, detached.signal]) }
  const { output, errors } = session
  // With a terminal there is one stream, and nothing to tell apart.
  const framed = (stream: number) => (chunk: Uint8Array) =>
    errors === undefined ? chunk : frame(stream, chunk)
  try {
    await Promise.all([
      options.hasOutput ? carry(output, target, framed(FRAME_STREAMS.stdout)) : output.resume(),
      options.hasErrors && errors !== undefined
        ? carry(errors, target, framed(FRAME_STREAMS.stderr))
        : errors?.resume(),
    ])
    await flushed(target)
  } catch (error) {
    session.hangUp()
    throw error
  } finally {
    if (signal.aborted) session.hangUp()
    else if (detached.signal.aborted) {
      // It must not wait for a reader.
      output.resume()
      errors?.resume()
    }
  }
}

interface Target {
  readonly connection: Duplex
  readonly ends: AbortSignal
}

/** Resolves when the connection has passed on everything written to it, or when `ends` aborts. */
function flushed({ connection, ends }: Target): Promise<void> {
  if (ends.aborted || connection.writableLength === 0) return Promise.resolve()
  return new Promise((resolve) => {
    const stop = (): void => {
      ends.removeEventListener('abort', stop)
      resolve()
    }
    ends.addEventListener('abort', stop, { once: true })
    connection.write(new Uint8Array(), stop)
  })
}

/** To the stream's end, or until `ends` aborts. */
function carry(
  from: Readable,
  { connection, ends }: Target,
  encode: (chunk: Uint8Array) => Uint8Array,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const onData = (chunk: Uint8Array): void => {
      if (!connection.write(encode(chunk))) from.pause()
    }
    const onDrain = (): void => void from.resume()
    const stop = (): void => {
      from.off('data', onData)
      connection.off('drain', onDrain)
      ends.removeEventListener('abort', stop)
      resolve()
    }
    if (from.errored !== null) {
      reject(from.errored)
      return
    }
    if (ends.aborted || from.readableEnded) {
      resolve()
      return
    }
    from.once('end', stop)
    from.once('close', stop)
    from.once('error', reject)
    ends.addEventListener('abort', stop, { once: true })
    connection.on('drain', onDrain)
    from.on('data', onData)
  })
}
