/**
 * Docker's streams of JSON lines for work that takes long. The first step is awaited before the
 * status is sent, so that what fails at once has a status of its own; later failures are a line.
 */
import { PassThrough } from 'node:stream'
import { errorText } from '../../base/errors.ts'
import type { OnStep, TransferStep } from '../../image/ports.ts'
import type { Reply } from './reply.ts'

/** One line of a stream. */
export function jsonLine(value: object): string {
  return `${JSON.stringify(value)}\n`
}

/** The last line of a stream whose work failed. */
export function errorLine(error: unknown): string {
  const message = errorText(error)
  return jsonLine({ errorDetail: { message }, error: message })
}

/** Runs `work`, and answers with its steps as they come. @throws what ends it before the first */
export async function stepStream(work: (onStep: OnStep) => Promise<void>): Promise<Reply> {
  const lines = new PassThrough()
  const started = Promise.withResolvers<void>()
  const onStep: OnStep = (step) => {
    started.resolve()
    // Counts are for those who look: who does not read them now gets the next ones.
    const isSpare = step.progress !== undefined && lines.writableNeedDrain
    if (!isSpare && !lines.destroyed) lines.write(jsonLine(stepJson(step)))
  }
  const done = work(onStep)
    .catch((error: unknown) => {
      started.reject(error)
      if (!lines.destroyed) lines.write(errorLine(error))
    })
    .finally(() => lines.end())
  await Promise.race([started.promise, done])
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: all(lines, done) }
}

async function* all(lines: PassThrough, done: Promise<void>): AsyncGenerator<Uint8Array> {
  for await (const line of lines) yield line as Uint8Array
  await done
}

function stepJson({ status, id, progress, pushed }: TransferStep): object {
  if (pushed !== undefined) {
    const { tag: Tag, digest: Digest, size: Size } = pushed
    return { progressDetail: {}, aux: { Tag, Digest, Size } }
  }
  if (id === undefined) return { status }
  return { status, ...(isLayer(id) && { progressDetail: progress ?? {} }), id }
}

/** The first line of a pull has the tag as its id. */
function isLayer(id: string): boolean {
  return /^[0-9a-f]{12}$/.test(id)
}
