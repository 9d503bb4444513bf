/**
 * Connects a client to the streams of a process in a container. When the client closes its input,
 * the process gets EOF. The session ends with the process's output or, if the client reads none of
 * it, with the input. Detach keys leave the process running, whereas a plain disconnect sends it a
 * hang-up.
 */
import type { Duplex, Readable } from 'node:stream'
import type { ProcessSession } from '../../runtime/operations/process-session.ts'
import { withoutDetachKeys } from './detach-keys.ts'
import { FRAME_STREAMS, frame } from '../../http/stream-frames.ts'

/** Selects the streams to connect. */
interface ProxyOptions {
  readonly hasInput: boolean
  readonly hasOutput: boolean
  readonly hasErrors: boolean
  /** Whether the output is sent in frames, which let the client tell the streams apart. */
  readonly isFramed: boolean
  /** If undefined, the client cannot detach with keys. */
  readonly detachKeys?: Uint8Array | undefined
  /** Called when the client detaches with the keys. */
  readonly onDetach?: () => void
  /** Aborts when the client disconnects or the server closes. */
  readonly signal: AbortSignal
}

/**
 * Resolves when all output has been written to the connection, or the client has left. A session
 * without output lasts until its input has been written or the process's output has ended.
 * @throws the error of an output stream that is incomplete
 */
export async function proxySession(
  connection: Duplex,
  session: ProcessSession,
  options: ProxyOptions,
): Promise<void> {
  const { signal, detachKeys } = options
  const detached = new AbortController()
  detached.signal.addEventListener('abort', () => options.onDetach?.())
  if (options.hasInput) {
    // Once the process's input is closed, discard whatever the client sends. Unread input would
    // block the client and hide its disconnect. The connection stays open, because output may still
    // follow.
    const discardInput = (): void => void connection.unpipe().resume()
    session.input.on('error', discardInput).on('close', discardInput)
    const input =
      detachKeys === undefined
        ? connection
        : connection.pipe(withoutDetachKeys(detachKeys, () => detached.abort()))
    input.pipe(session.input)
  } else connection.resume()
  const target = { connection, stopSignal: AbortSignal.any([signal, detached.signal]) }
  const { output, errors } = session
  const hasErrors = options.hasErrors && errors !== undefined
  const isInputOnly = options.hasInput && !options.hasOutput && !hasErrors
  const createEncoder = (stream: number) => (chunk: Uint8Array) =>
    options.isFramed ? frame(stream, chunk) : chunk
  try {
    await Promise.all([
      options.hasOutput
        ? copyStream(output, target, createEncoder(FRAME_STREAMS.stdout))
        : output.resume(),
      hasErrors
        ? copyStream(errors, target, createEncoder(FRAME_STREAMS.stderr))
        : errors?.resume(),
      isInputOnly && waitForInput(session, target),
    ])
    await waitForFlush(target)
  } catch (error) {
    session.hangUp()
    throw error
  } finally {
    if (signal.aborted) session.hangUp()
    else if (detached.signal.aborted) {
      // Discard further output so that the process does not block on it.
      output.resume()
      errors?.resume()
    }
  }
}

interface Target {
  readonly connection: Duplex
  readonly stopSignal: AbortSignal
}

/**
 * Resolves when all input has been written, when the output closes (normally because the process
 * has exited), or when `stopSignal` aborts.
 */
function waitForInput({ input, output }: ProcessSession, { stopSignal }: Target): Promise<void> {
  if (stopSignal.aborted || output.destroyed) return Promise.resolve()
  return new Promise((resolve) => {
    const stop = (): void => {
      stopSignal.removeEventListener('abort', stop)
      resolve()
    }
    input.once('finish', stop)
    output.once('close', stop)
    stopSignal.addEventListener('abort', stop, { once: true })
  })
}

/** Resolves when the connection has flushed all written data, or when `stopSignal` aborts. */
function waitForFlush({ connection, stopSignal }: Target): Promise<void> {
  if (stopSignal.aborted || connection.writableLength === 0) return Promise.resolve()
  return new Promise((resolve) => {
    const stop = (): void => {
      stopSignal.removeEventListener('abort', stop)
      resolve()
    }
    stopSignal.addEventListener('abort', stop, { once: true })
    connection.write(new Uint8Array(), stop)
  })
}

/** Copies `from` to the connection until the stream ends or `stopSignal` aborts. */
function copyStream(
  from: Readable,
  { connection, stopSignal }: Target,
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
      stopSignal.removeEventListener('abort', stop)
      resolve()
    }
    if (from.errored !== null) {
      reject(from.errored)
      return
    }
    if (stopSignal.aborted || from.readableEnded) {
      resolve()
      return
    }
    from.once('end', stop)
    from.once('close', stop)
    from.once('error', reject)
    stopSignal.addEventListener('abort', stop, { once: true })
    connection.on('drain', onDrain)
    from.on('data', onData)
  })
}
