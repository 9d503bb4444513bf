/** Reads the output of `docker save`, which has `manifest.json` with either image store. */
import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { open, readFile, rm, stat, writeFile, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { CommandError } from '../../../../cli/parser/command.ts'
import { TarReader } from '../../../../formats/tar/tar-reader.ts'
import { MAGIC_BYTES, decompress, detectFormat } from '../../../../image/archives/decompression.ts'
import { sha256, type Digest } from '../../../../image/oci/digest.ts'
import { MEDIA_TYPES, encodeManifest, toDescriptor } from '../../../../image/oci/oci-document.ts'
import { decodeConfig, decodeDockerArchive } from '../../../../image/oci/oci-document.ts'
import { normalisePlatform, type Platform } from '../../../../image/oci/platform.ts'
import type { LayerFile } from './layer-file.ts'

/** An image has at most 128 layers, with a few entries each. */
const ENTRIES_MAX = 2_000

/** An image for one platform. */
export interface SavedImage {
  readonly platform: Platform
  readonly config: Uint8Array
  /** Lists uncompressed layers and no annotations, so its digest depends only on the config. */
  readonly manifest: Uint8Array
  readonly layers: readonly LayerFile[]
}

/** The paths of an archive's extracted files, by their names in the archive. */
type Members = ReadonlyMap<string, string>

export async function extract(tar: AsyncIterable<Uint8Array>, directory: string): Promise<Members> {
  const reader = new TarReader({ maxEntries: ENTRIES_MAX })
  const members = new Map<string, string>()
  let file: FileHandle | undefined
  try {
    for await (const piece of tar) {
      for (const event of reader.push(piece)) {
        if (event.type === 'data') await file?.appendFile(event.bytes)
        if (event.type !== 'entry' || event.entry.type !== 'file') continue
        const path = join(directory, randomUUID())
        members.set(event.entry.path, path)
        await file?.close()
        file = await open(path, 'wx')
      }
    }
  } finally {
    await file?.close()
  }
  return members
}

/** @throws CommandError, INVALID_ARGUMENT */
export async function readSavedImage(members: Members, signal: AbortSignal): Promise<SavedImage> {
  const pathOf = (name = 'a part of the image'): string => {
    const path = members.get(name)
    if (path === undefined) throw new CommandError(`docker save: the archive lacks ${name}`)
    return path
  }
  const [listed] = decodeDockerArchive(await readFile(pathOf('manifest.json')))
  const config = await readFile(pathOf(listed?.Config))
  const decoded = decodeConfig(config, 'the config of the built image')
  const layers: LayerFile[] = []
  for (const [index, diffId] of decoded.rootfs.diff_ids.entries()) {
    // The archive has a repeated layer only once.
    const earlier = layers.find(({ digest }) => digest === diffId)
    layers.push(earlier ?? (await plainLayer(pathOf(listed?.Layers[index]), diffId, signal)))
  }
  const manifest = encodeManifest(
    toDescriptor(MEDIA_TYPES.config, { digest: sha256(config), sizeBytes: config.length }),
    layers.map((layer) => toDescriptor(MEDIA_TYPES.layer, layer)),
  )
  return { platform: normalisePlatform(decoded), config, manifest, layers }
}

/** The containerd image store saves compressed layers. */
async function plainLayer(saved: string, digest: Digest, signal: AbortSignal): Promise<LayerFile> {
  const head = await buffer(createReadStream(saved, { end: MAGIC_BYTES }))
  const path = detectFormat(head) === 'plain' ? saved : `${saved}.tar`
  if (path !== saved) {
    const limits = { subject: `layer ${digest}`, maxOutputBytes: Infinity }
    await writeFile(path, decompress(createReadStream(saved), limits), { signal })
    await rm(saved)
  }
  return { path, digest, sizeBytes: (await stat(path)).size }
}
