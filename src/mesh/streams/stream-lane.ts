/**
 * The accepting side of byte streams. It finds the handler and ties the stream's lifetime to the
 * handler's promise. If the promise resolves, this side ends and further incoming data is dropped.
 * If the promise rejects, the remote reader receives the error after the data sent so far.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { DuplexStream } from './duplex-stream.ts'
import type { Duplex } from '../interfaces.ts'

/** Protocol ID of byte streams between members. */
export const STREAM_PROTOCOL = '/skein/stream/1'

/** Handlers by method. */
type StreamHandlers = ReadonlyMap<string, (header: unknown, stream: Duplex) => Promise<void>>

/** Serves one inbound stream. Rejects only on a failed assertion. */
export async function serveStream(
  stream: DuplexStream,
  handlers: StreamHandlers,
  log: Logger,
): Promise<void> {
  try {
    const { method, header } = await stream.receiveHeader()
    const handler = handlers.get(method)
    if (handler === undefined) {
      throw new SwarmError('UNIMPLEMENTED', `no handler for stream "${method}" on this node`)
    }
    stream.accept()
    await handler(header, stream)
    await stream.end()
    stream.discard()
  } catch (error) {
    log.debug({ peer: stream.nodeId, err: error }, 'stream failed')
    await stream.fail(error)
  }
}
