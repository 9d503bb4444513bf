/**
 * A snapshot in transit. The stream is reliable: it either arrives chunk by chunk or breaks, and
 * each end detects the break independently. Each end runs as events of its own simulated process.
 */
import { RaftError } from '../../../base/errors.ts'
import { decodeMessages, encodeMessages } from '../../../runtime/wire/codec.ts'
import type { SnapshotTransfer } from '../../../runtime/interfaces.ts'
import type { EventLoop } from './event-loop.ts'
import type { Host } from '../event.ts'
import type { Endpoint } from './endpoint.ts'

/** The path between the two ends. */
interface StreamPath {
  readonly from: Endpoint
  /** `undefined` if the receiver is down. */
  readonly to: Endpoint | undefined
  readonly isBlocked: () => boolean
  /** Decides whether the stream breaks at this point. */
  readonly shouldBreak: () => boolean
  /** Decides whether the snapshot is delivered twice, as when a sender gives up too early. */
  readonly shouldDuplicate: () => boolean
  readonly delayMs: () => number
  readonly timeoutMs: number
  /** Additional delay of the second delivery. */
  readonly stragglerDelayMs: number
}

interface Content {
  readonly transfer: SnapshotTransfer
  readonly signal: AbortSignal
}

/** Streams a snapshot. Resolves in the sender's process once the receiver has stored it. */
export async function streamSnapshot(
  loop: EventLoop,
  { transfer, signal }: Content,
  path: StreamPath,
): Promise<void> {
  const { from, to } = path
  const completion = Promise.withResolvers<void>()
  let isOpen = true
  const isStarted = to !== undefined && !path.isBlocked()
  const notifySender = (run: () => void): void => {
    loop.after(path.delayMs(), 'network', { host: from.host, run })
  }
  const poll = (): void => {
    if (!isOpen) return
    if (!isStarted || !to.host.alive || path.isBlocked()) completion.reject(streamError())
    else loop.after(path.timeoutMs, 'network', { host: from.host, run: poll })
  }
  loop.after(path.timeoutMs, 'network', { host: from.host, run: poll })
  if (isStarted) {
    const arrive = (): void => {
      const [message = transfer.message] = decodeMessages(encodeMessages([transfer.message]))
      const read = (offset: number): AsyncIterable<Uint8Array> =>
        receiveChunks(loop, { source: transfer.read(offset), signal }, { ...path, to })
      to.handler.onSnapshot(from.id, { ...transfer, message, read }).then(
        () => notifySender(completion.resolve),
        (error: unknown) => notifySender(() => completion.reject(error)),
      )
    }
    loop.after(path.delayMs(), 'network', { host: to.host, run: arrive })
    if (path.shouldDuplicate()) {
      const repeatMs = path.timeoutMs + path.stragglerDelayMs
      loop.after(repeatMs, 'network', { host: to.host, run: arrive })
    }
  }
  try {
    await completion.promise
  } finally {
    isOpen = false
  }
}

async function* receiveChunks(
  loop: EventLoop,
  { source, signal }: { readonly source: AsyncIterable<Uint8Array>; readonly signal: AbortSignal },
  path: StreamPath & { readonly to: Endpoint },
): AsyncGenerator<Uint8Array> {
  const { from, to } = path
  for await (const chunk of source) {
    await sleep(loop, to.host, path.delayMs())
    if (signal.aborted || !from.host.alive || path.isBlocked() || path.shouldBreak()) {
      await sleep(loop, to.host, path.timeoutMs)
      throw streamError()
    }
    yield new Uint8Array(chunk)
  }
}

function sleep(loop: EventLoop, host: Host, delayMs: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  loop.after(delayMs, 'network', { host, run: resolve })
  return promise
}

function streamError(): RaftError {
  return new RaftError('UNAVAILABLE', 'snapshot: the simulated stream broke')
}
