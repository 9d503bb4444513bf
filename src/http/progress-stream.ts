/**
 * Docker's JSON-lines progress streams for long operations. The HTTP status is sent only after the
 * first progress event, so an immediate failure gets an error status. A later failure is reported
 * as a line in the stream.
 */
import { PassThrough } from 'node:stream'
import { errorText } from '../base/errors.ts'
import type { ProgressHandler, TransferProgress } from '../image/interfaces.ts'
import type { Reply } from './reply.ts'

/** A client with more unread output than this counts as slow. */
const BACKLOG_BYTES_MAX = 64 * 1024

export function jsonLine(value: object): string {
  return `${JSON.stringify(value)}\n`
}

/** Formats the last line of a stream whose operation failed. */
export function errorLine(error: unknown): string {
  const message = errorText(error)
  return jsonLine({ errorDetail: { message }, error: message })
}

/** The body of a reply that consists of JSON lines. */
export interface JsonLines {
  write(message: object): void
  /** Returns the size of the lines that are waiting for the client to read them. */
  backlogBytes(): number
}

/**
 * Runs `operation` and streams its progress events.
 * @throws any error that occurs before the first event
 */
export function progressStream(
  operation: (onProgress: ProgressHandler) => Promise<void>,
): Promise<Reply> {
  return jsonStream((lines) =>
    operation((event) => {
      // Byte counts are only for display, so they can be dropped while a slow client catches up.
      const isDroppable = event.progress !== undefined && lines.backlogBytes() > BACKLOG_BYTES_MAX
      if (!isDroppable) lines.write(progressJson(event))
    }),
  )
}

/**
 * Runs `operation` and streams the messages that it writes.
 * @throws any error that occurs before the first message
 */
export async function jsonStream(operation: (lines: JsonLines) => Promise<void>): Promise<Reply> {
  const lines = new PassThrough()
  const started = Promise.withResolvers<void>()
  const write = (message: object): void => {
    started.resolve()
    if (!lines.destroyed) lines.write(jsonLine(message))
  }
  const done = operation({ write, backlogBytes: () => lines.writableLength })
    .catch((error: unknown) => {
      started.reject(error)
      if (!lines.destroyed) lines.write(errorLine(error))
    })
    .finally(() => lines.end())
  await Promise.race([started.promise, done])
  return {
    type: 'stream',
    status: 200,
    contentType: 'application/json',
    chunks: linesUntilDone(lines, done),
  }
}

async function* linesUntilDone(
  lines: PassThrough,
  done: Promise<void>,
): AsyncGenerator<Uint8Array> {
  for await (const line of lines) yield line as Uint8Array
  await done
}

export function progressJson({ status, id, progress, pushed }: TransferProgress): object {
  if (pushed !== undefined) {
    const { tag: Tag, digest: Digest, size: Size } = pushed
    return { progressDetail: {}, aux: { Tag, Digest, Size } }
  }
  if (id === undefined) return { status }
  return { status, ...(isLayerId(id) && { progressDetail: progress ?? {} }), id }
}

/**
 * Whether the ID of a progress line is a layer ID. On the first line of a pull, the ID is the tag
 * instead.
 */
function isLayerId(id: string): boolean {
  return /^[0-9a-f]{12}$/.test(id)
}
