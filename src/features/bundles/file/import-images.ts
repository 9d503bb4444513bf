/** Sends the images of a bundle to a daemon, which may be on another machine. */
import { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { ApiError, type ApiClient } from '../../../client/connection.ts'
import { ChunkSet } from '../../../image/chunks/chunk-set.ts'
import { encodeHeader, readFrames, type ChunkRun } from '../../../image/chunks/transfer/frame.ts'
import { fromBase64 } from '../../../image/packs/catalogue.ts'
import { END_OF_ENTRY, assertEnd, framesOfEntry } from '../../../image/packs/pack-frames.ts'
import type { PackPlan } from '../../../image/packs/interfaces.ts'
import type { BundleFile } from './bundle-file.ts'
import { readCatalogue, verifyContent } from './content.ts'
import type { BundleContent, PackSections, ProgressOptions } from './content.ts'
import type { Declared } from '../../../http/skein-routes.ts'

export interface ImageImport {
  readonly client: ApiClient
  readonly file: BundleFile
  readonly content: BundleContent
}

export interface ImportOptions extends ProgressOptions {
  /** Describes the bundle that this one builds on, for error messages. */
  readonly base?: string | undefined
  readonly source?: 'channel'
}

export interface ImagePlan extends PackPlan {
  /** Whether an import would change nothing. */
  readonly isCurrent: boolean
}

/**
 * Checks that the daemon has or can fetch what the bundle omits, and has enough disk space.
 * @throws ApiError, ConnectionError, INVALID_ARGUMENT
 */
export async function checkImages(
  { client, file, content: { imagePack } }: ImageImport,
  options: ImportOptions = {},
): Promise<ImagePlan> {
  if (imagePack === undefined) return { images: [], sizeBytes: 0, wanted: [], isCurrent: true }
  const { encoded } = await readCatalogue(file, imagePack)
  const plan = await post(client, 'POST /skein/packs/check', [encoded], { ...options, imagePack })
  return { ...plan, isCurrent: plan.images.every(({ isCurrent }) => isCurrent) }
}

/**
 * Sends the chunks that the daemon lacks, and assigns the images' names. Returns warnings.
 * @throws ApiError, ConnectionError, INVALID_ARGUMENT
 */
export async function importImages(
  target: ImageImport,
  options: ImportOptions = {},
): Promise<readonly string[]> {
  const { client, file, content } = target
  const { imagePack } = content
  const { isCurrent, wanted } = await checkImages(target, options)
  if (imagePack === undefined || isCurrent) return []
  const pack = neededParts(file, imagePack, { ...options, wanted })
  try {
    const response = await post(client, 'POST /skein/packs/import', pack, { ...options, imagePack })
    return response.warnings
  } catch (error) {
    // If the file has changed since it was verified, the daemon notices first but cannot name it.
    if (error instanceof ApiError && error.status === 400) await verifyContent(file, content)
    throw error
  }
}

/** @yields the pack, in which the frames that the daemon does not need have no data */
async function* neededParts(
  file: BundleFile,
  pack: PackSections,
  { wanted, onProgress }: ProgressOptions & Pick<PackPlan, 'wanted'>,
): AsyncGenerator<Uint8Array, void> {
  yield (await readCatalogue(file, pack)).encoded
  const frames = readFrames(file.read(pack.frames))
  const totalBytes = pack.frames.sizeBytes
  let doneBytes = 0
  try {
    for (const bitmap of wanted.map(fromBase64)) {
      const chunks = new ChunkSet(8 * bitmap.length, bitmap)
      for await (const frame of framesOfEntry(frames)) {
        const packed = hasAny(chunks, frame.header) ? frame.packed : new Uint8Array()
        const header = encodeHeader({ header: frame.header, packed })
        yield Buffer.concat([header, packed])
        doneBytes += header.length + frame.packed.length
        onProgress?.({ status: 'Importing images', doneBytes, totalBytes })
      }
      yield END_OF_ENTRY
      doneBytes += END_OF_ENTRY.length
    }
    await assertEnd(frames)
    onProgress?.({ status: 'Importing images', doneBytes, totalBytes })
  } finally {
    await frames.return()
  }
}

function hasAny(chunks: ChunkSet, { first, count }: ChunkRun): boolean {
  const end = Math.min(first + count, 8 * chunks.bytes.length)
  for (let chunk = first; chunk < end; chunk++) if (chunks.has(chunk)) return true
  return false
}

type PackRoute = 'POST /skein/packs/check' | 'POST /skein/packs/import'

async function post<Name extends PackRoute>(
  client: ApiClient,
  name: Name,
  body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { imagePack, base, signal, ...options }: ImportOptions & { readonly imagePack: PackSections },
): Promise<Declared<Name, 'response'>> {
  const source = Readable.from(body, { objectMode: false })
  const query = { base, source: options.source, frameBytes: String(imagePack.frames.sizeBytes) }
  try {
    const response = await client.stream<PackRoute>(name, { source, query, signal })
    return (await json(response)) as Declared<Name, 'response'>
  } catch (error) {
    // A bundle that cannot be read also breaks the connection.
    throw source.errored ?? error
  } finally {
    source.destroy()
  }
}
