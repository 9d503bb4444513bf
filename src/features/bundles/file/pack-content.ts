/** Writes the content of a bundle: a pack of images from a daemon, and a pack of local files. */
import { Readable } from 'node:stream'
import { SwarmError, hasErrno } from '../../../base/errors.ts'
import type { ApiClient } from '../../../client/connection.ts'
import { PlainFile } from '../../../image/chunks/plain-file.ts'
import {
  encodeMessage,
  splitMessage,
  summarise,
  type Catalogue,
  type Summary,
} from '../../../image/packs/catalogue.ts'
import { NO_LAYERS, buildPack, type PackItem } from '../../../image/packs/pack-builder.ts'
import type { PreparedImage } from '../../../image/packs/interfaces.ts'
import type { BundleFile } from './bundle-file.ts'
import type { BundleWriter } from './bundle-writer.ts'
import {
  contentSchema,
  readCatalogue,
  type BundleContent,
  type PackSections,
  type ProgressOptions,
} from './content.ts'

export interface ImageRequest {
  readonly reference: string
  /** Empty for the platform of the daemon's node. */
  readonly platforms: readonly string[]
  /** Registry credentials, encoded as in `X-Registry-Auth`. */
  readonly auth?: string | undefined
}

export interface ContentRequest extends ProgressOptions {
  readonly client: ApiClient
  readonly images: readonly ImageRequest[]
  /** A file is a delta against the earlier bundle's file of the same name. */
  readonly files?: readonly { readonly name: string; readonly path: string }[] | undefined
  /** The earlier bundle, whose chunks are omitted. */
  readonly since?: { readonly file: BundleFile; readonly content: BundleContent } | undefined
}

export async function packContent(
  writer: BundleWriter,
  request: ContentRequest,
): Promise<{ readonly content: BundleContent; readonly warnings: readonly string[] }> {
  const imageBase = await readBase(request, 'imagePack')
  const fileBase = await readBase(request, 'filePack')
  const images = await prepareImages(request)
  const files = await indexFiles(request)
  const content: Record<string, unknown> = { images, files: files.map(({ identity }) => identity) }
  if (images.length > 0) {
    content['imagePack'] = await addImages(writer, { images, since: imageBase }, request)
  }
  if (files.length > 0) {
    const { frames, ...entries } = await buildPack(files, { since: fileBase, layers: NO_LAYERS })
    const catalogue: Catalogue = { images: [], documents: [], signatures: [], ...entries }
    content['filePack'] = {
      catalogue: await writer.add([await encodeMessage(catalogue)]),
      frames: await writer.add(withProgress(frames, 'Writing the release', request)),
    }
  }
  const warnings = images.flatMap((image) => image.warnings)
  return { content: contentSchema.parse(content), warnings }
}

async function readBase(
  { since }: ContentRequest,
  name: 'imagePack' | 'filePack',
): Promise<readonly Summary[]> {
  const pack = since?.content[name]
  if (since === undefined || pack === undefined) return []
  return summarise((await readCatalogue(since.file, pack)).catalogue)
}

async function prepareImages(request: ContentRequest): Promise<readonly PreparedImage[]> {
  const { client, signal, onProgress } = request
  const prepared: PreparedImage[] = []
  for (const { reference, platforms, auth } of request.images) {
    onProgress?.({ status: `Preparing ${reference}` })
    const query = { image: reference, platform: platforms }
    const headers = auth === undefined ? {} : { 'X-Registry-Auth': auth }
    const image = await client.request('POST /skein/packs/prepare', { query, headers, signal })
    prepared.push(image)
  }
  return prepared
}

async function indexFiles({ files = [], onProgress }: ContentRequest): Promise<PackItem[]> {
  const items: PackItem[] = []
  for (const { name, path } of files) {
    onProgress?.({ status: `Reading ${path}` })
    const file = await PlainFile.open(path)
    const { digest, sizeBytes } = file
    const identity = { kind: 'file', name, digest, sizeBytes } as const
    items.push({ identity, open: () => Promise.resolve(file) })
  }
  return items
}

async function addImages(
  writer: BundleWriter,
  exported: { readonly images: readonly PreparedImage[]; readonly since: readonly Summary[] },
  request: ContentRequest,
): Promise<PackSections> {
  const { client, signal } = request
  const source = Readable.from([await encodeMessage(exported)])
  const response = await client.stream('POST /skein/packs/export', { source, signal })
  try {
    const { message, rest } = await splitMessage(response)
    const catalogue = await writer.add([message])
    return { catalogue, frames: await writer.add(withProgress(rest, 'Writing images', request)) }
  } catch (cause) {
    if (signal?.aborted === true || !hasErrno(cause, 'ECONNRESET')) throw cause
    const problem = 'stopped sending the images; check the connection and its log'
    throw new SwarmError('UNAVAILABLE', `the daemon at ${client.host} ${problem}`, { cause })
  } finally {
    response.destroy()
  }
}

async function* withProgress(
  source: AsyncIterable<Uint8Array>,
  status: string,
  { signal, onProgress }: ProgressOptions,
): AsyncGenerator<Uint8Array, void> {
  let doneBytes = 0
  for await (const bytes of source) {
    signal?.throwIfAborted()
    doneBytes += bytes.length
    onProgress?.({ status, doneBytes })
    yield bytes
  }
}
