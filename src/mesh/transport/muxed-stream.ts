/**
 * The part of a libp2p stream that the mesh uses, and helpers to wait on it. Two features are left
 * out on purpose: `onDrain()` waits only the first time, and `for await` on a stream buffers
 * without limit. The mesh uses the `drain` event and bounded readers instead.
 */
import type { Stream } from '@libp2p/interface'

export type MuxedStream = Pick<
  Stream,
  | 'status'
  | 'readStatus'
  | 'writeStatus'
  | 'writableNeedsDrain'
  | 'writeBufferLength'
  | 'send'
  | 'close'
  | 'abort'
  | 'pause'
  | 'resume'
  | 'addEventListener'
  | 'removeEventListener'
>

/** Incoming bytes: a single buffer, or a list of buffers that `subarray` joins. */
export type StreamBytes = Uint8Array | { subarray(): Uint8Array }

/** Whether another `send` would only grow the stream's own buffer. */
export function isCongested(stream: MuxedStream): boolean {
  return stream.writableNeedsDrain || stream.writeBufferLength > 0
}

/** Resolves when the stream accepts more bytes or is closed. Never rejects. */
export async function writable(stream: MuxedStream): Promise<void> {
  while (stream.writeStatus === 'writable' && isCongested(stream)) {
    await nextEvent(stream)
  }
}

function nextEvent(stream: MuxedStream): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      stream.removeEventListener('drain', done)
      stream.removeEventListener('idle', done)
      stream.removeEventListener('close', done)
      resolve()
    }
    stream.addEventListener('drain', done)
    stream.addEventListener('idle', done)
    stream.addEventListener('close', done)
  })
}
