/** Uploads an executable to a manager, sending only the chunks that it lacks (`uploads.ts`). */
import { Readable } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import { runBytes } from '../../image/chunks/chunk-file.ts'
import { ChunkSet } from '../../image/chunks/chunk-set.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import { compressChunks, encodeHeader, type ChunkRun } from '../../image/chunks/transfer/frame.ts'
import { executableName, type Executable } from '../../trust/tuf/releases.ts'
import { defined } from '../../base/assert.ts'
import type { ApiClient } from '../../client/connection.ts'

/** A frame has at most 2 MiB, and usually a quarter of that. An interruption loses one frame. */
const CHUNKS_PER_FRAME = 32

export interface ExecutableSource extends Executable {
  /** It needs to hold only the chunks that the manager lacks. */
  readonly source: ChunkSource
  /** The executables that have the other chunks. The manager looks for them on other nodes. */
  readonly bases?: readonly string[] | undefined
}

/** Sizes before compression. */
export interface UploadProgress {
  readonly sentBytes: number
  readonly missingBytes: number
}

/** @throws ApiError; FAILED_PRECONDITION if neither side has one of the chunks */
export async function sendExecutable(
  client: ApiClient,
  executable: ExecutableSource,
  onProgress: (progress: UploadProgress) => void = () => undefined,
): Promise<UploadProgress> {
  const { source, digest, version, architecture } = executable
  const missing = await offerIndex(client, executable)
  if (missing === undefined) return { sentBytes: 0, missingBytes: 0 }
  if (!holdsAll(source, missing)) {
    const problem = 'no reachable node has the earlier release that this update builds on'
    throw new SwarmError('FAILED_PRECONDITION', `${executableName(executable)}: ${problem}`)
  }
  const missingBytes = missing.reduce((sum, chunk) => sum + (source.index.sizes[chunk] ?? 0), 0)
  let sentBytes = 0
  let failure: Error | undefined
  async function* frames(runs: readonly ChunkRun[]): AsyncGenerator<Uint8Array, void> {
    try {
      for (const run of runs) {
        onProgress({ sentBytes, missingBytes })
        const packed = await compressChunks(await source.read(run.first, run.count), 'high')
        yield Buffer.concat([encodeHeader({ header: run, packed }), packed])
        sentBytes += runBytes(source.index, run)
      }
      onProgress({ sentBytes, missingBytes })
    } catch (error) {
      // The request must still end, so that the manager keeps what it has received.
      failure = error as Error
    }
  }
  const body = Readable.from(frames(runsOf(missing)), { objectMode: false })
  const upload = client.lines('POST /skein/executables/{digest}/chunks', {
    parameters: { digest },
    query: { version, architecture },
    source: body,
  })
  await lastLine(upload).catch((error: unknown) => {
    throw failure ?? error
  })
  return { sentBytes, missingBytes }
}

/** Returns undefined if the manager has the executable. */
async function offerIndex(
  client: ApiClient,
  executable: ExecutableSource,
): Promise<number[] | undefined> {
  const { source, digest, version, architecture, bases = [] } = executable
  const offer = async (base: readonly string[]): Promise<number[] | undefined> => {
    const response = client.lines('POST /skein/executables/{digest}/index', {
      parameters: { digest },
      query: { version, architecture, base },
      source: Readable.from([await source.encodedIndex()]),
    })
    const { Held } = defined(await lastLine(response), 'the response to an index')
    if (Held === null) return undefined
    const held = new ChunkSet(source.index.sizes.length, Buffer.from(Held, 'base64'))
    return [...source.index.sizes.keys()].filter((chunk) => !held.has(chunk))
  }
  const missing = await offer([])
  const needsBase = bases.length > 0 && missing !== undefined && !holdsAll(source, missing)
  return needsBase ? await offer(bases) : missing
}

function holdsAll({ held }: ChunkSource, chunks: readonly number[]): boolean {
  return held === undefined || chunks.every((chunk) => held.has(chunk))
}

async function lastLine<Line>(lines: AsyncIterable<Line>): Promise<Line | undefined> {
  let last: Line | undefined
  for await (const line of lines) last = line
  return last
}

function runsOf(chunks: readonly number[]): ChunkRun[] {
  const runs: { first: number; count: number }[] = []
  for (const chunk of chunks) {
    const last = runs.at(-1)
    const extendsLast = last !== undefined && last.first + last.count === chunk
    if (extendsLast && last.count < CHUNKS_PER_FRAME) last.count += 1
    else runs.push({ first: chunk, count: 1 })
  }
  return runs
}
