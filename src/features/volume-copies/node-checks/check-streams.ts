/**
 * Carries a check over the mesh. It uses a stream, because fetching an image has no time limit and
 * must end when the manager gives up. The request is the header, and the answer is JSON.
 */
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Duplex } from '../../../mesh/ports.ts'

const ANSWER_BYTES_MAX = 64 * 1024

/** Writes the result of `answer`, whose signal aborts if the stream is reset. */
export async function sendAnswer(
  stream: Duplex,
  answer: (signal: AbortSignal) => Promise<unknown>,
): Promise<void> {
  const controller = new AbortController()
  void stream.closed().then((error) => controller.abort(error))
  await stream.write(Buffer.from(JSON.stringify(await answer(controller.signal))))
}

/** Opens a stream and reads its answer. @throws UNAVAILABLE, which names the node */
export async function receiveAnswer(
  hostname: string,
  open: () => Promise<Duplex>,
  signal: AbortSignal,
): Promise<unknown> {
  try {
    return await readAnswer(await open(), signal)
  } catch (error) {
    signal.throwIfAborted()
    const reason = isSwarmError(error, 'UNIMPLEMENTED') ? 'it is still starting' : errorText(error)
    const message = `node ${hostname} did not answer a check: ${reason}`
    throw new SwarmError('UNAVAILABLE', message, { cause: error })
  }
}

async function readAnswer(stream: Duplex, signal: AbortSignal): Promise<unknown> {
  const reset = (): void => stream.abort(new SwarmError('ABORTED', 'check: no longer needed'))
  signal.addEventListener('abort', reset, { once: true })
  try {
    signal.throwIfAborted()
    let bytes = Buffer.alloc(0)
    for await (const chunk of stream.source) {
      bytes = Buffer.concat([bytes, chunk])
      if (bytes.length > ANSWER_BYTES_MAX)
        throw new SwarmError('INVALID_ARGUMENT', 'the answer is too long')
    }
    return JSON.parse(bytes.toString('utf8'))
  } finally {
    signal.removeEventListener('abort', reset)
    reset()
  }
}
