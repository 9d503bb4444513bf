/**
 * What an archive contains: one entry for each image, with its names. Two formats, and archives
 * that are both at once (what Docker ≥ 25 saves): OCI layout (`index.json`) wins, names come from
 * its annotations or from `manifest.json`.
 *
 * A docker-archive has no manifest of its own; one is made from it, deterministically: the same
 * archive gives the same digest on every node. Sources: OCI image-spec `image-layout.md`; moby
 * `image/tarexport/load.go`; containerd's `io.containerd.image.name`.
 */

import { SwarmError } from '../../base/errors.ts'
import type { Archive } from './archive.ts'
import { documentTooLarge } from '../storage/content-store.ts'
import type { StagedBlob } from '../storage/content-store.ts'
import { isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { MAGIC_BYTES, detectFormat, decompress } from './decompression.ts'
import { readImageTree } from '../oci/image-tree.ts'
import type { ImageTree } from '../oci/image-tree.ts'
import {
  MEDIA_TYPES,
  decodeConfig,
  decodeDockerArchive,
  decodeImageDocument,
  describe,
  encodeManifest,
  leadsToImage,
} from '../oci/oci-document.ts'
import type { Descriptor, DockerArchiveDocument } from '../oci/oci-document.ts'
import { DEFAULT_TAG, canonicalTag, maybeReference, parseReference } from '../oci/reference.ts'
import { MAX_LAYER_BYTES } from '../unpack/layer-unpacker.ts'

/** One image of an archive, checked to be complete for at least one platform. */
export interface ArchiveImage {
  readonly tree: ImageTree
  /** Canonical tags; empty for an image without name. */
  readonly tags: readonly string[]
  /** The tag of an image without a repository. */
  readonly bareTag?: string | undefined
}

/** Names by config digest, from `manifest.json`. */
type DockerNames = ReadonlyMap<Digest, readonly string[]>

/** The image's name in full. */
export const NAME_ANNOTATION = 'io.containerd.image.name'
/** The image's own digest, where its layers are in the archive in another form. */
export const DIGEST_ANNOTATION = 'skein.image.digest'
/** Its tag, or what the tool that wrote the archive was given. */
export const REFERENCE_ANNOTATION = 'org.opencontainers.image.ref.name'

/** Reads what `archive` contains. @throws INVALID_ARGUMENT */
export async function readArchiveImages(archive: Archive): Promise<ArchiveImage[]> {
  const index = await archive.text('index.json')
  const docker = await archive.text('manifest.json')
  if (index !== undefined) {
    const names = docker === undefined ? new Map() : dockerNames(archive, docker)
    return readLayout(archive, index, names)
  }
  if (docker !== undefined) return readDockerArchive(archive, decodeDockerArchive(docker))
  if (archive.file('repositories') !== undefined) {
    throw refused('was saved by Docker before 1.10; save it again with a newer Docker')
  }
  throw refused('has neither index.json nor manifest.json')
}

async function readLayout(
  archive: Archive,
  bytes: Uint8Array,
  names: DockerNames,
): Promise<ArchiveImage[]> {
  const document = decodeImageDocument(bytes, 'index.json')
  if (document.type !== 'index') throw refused('index.json is not an index')
  const images = new Map<Digest, ArchiveImage>()
  for (const descriptor of document.index.manifests) {
    if (!leadsToImage(descriptor)) continue
    const image = await readLayoutImage(archive, descriptor, names)
    const tags = new Set([...(images.get(descriptor.digest)?.tags ?? []), ...image.tags])
    images.set(descriptor.digest, { ...image, tags: [...tags] })
  }
  if (images.size === 0) throw refused('index.json lists no images')
  return [...images.values()]
}

async function readLayoutImage(
  archive: Archive,
  descriptor: Descriptor,
  names: DockerNames,
): Promise<ArchiveImage> {
  requireBlob(archive, descriptor)
  const written = await readImageTree(archive, descriptor.digest)
  requireComplete(archive, written)
  const tree = (await ownTree(archive, descriptor)) ?? written
  const configs = tree.images.map((image) => image.manifest.config.digest)
  const fromDocker = configs.flatMap((config) => names.get(config) ?? [])
  const bareTag = descriptor.annotations?.[REFERENCE_ANNOTATION]
  return { tree, tags: layoutTags(descriptor, fromDocker), bareTag }
}

/** The image as it was before it was saved, if its documents are in the archive. */
async function ownTree(
  archive: Archive,
  { annotations }: Descriptor,
): Promise<ImageTree | undefined> {
  const digest = annotations?.[DIGEST_ANNOTATION]
  if (digest === undefined || !isDigest(digest)) return undefined
  if (archive.sizeOf(digest) === undefined) return undefined
  const tree = await readImageTree(archive, digest)
  return tree.images.some(({ isComplete }) => isComplete) ? tree : undefined
}

function layoutTags(descriptor: Descriptor, fromDocker: readonly string[]): string[] {
  const name = descriptor.annotations?.[NAME_ANNOTATION]
  if (name !== undefined) return [canonicalTag(parseReference(name))]
  if (fromDocker.length > 0) return [...fromDocker]
  const reference = descriptor.annotations?.[REFERENCE_ANNOTATION]
  if (reference === undefined || isBareTag(reference)) return []
  return [canonicalTag(parseReference(reference))]
}

/**
 * Tools write `web:1`, `web`, or only the tag: `latest`, `v1.2`, `2026-01`. One word is a
 * repository unless it looks like a version or cannot be one.
 */
function isBareTag(reference: string): boolean {
  if (!/^\w[\w.-]{0,127}$/.test(reference)) return false
  const isVersion = reference === DEFAULT_TAG || /^v?\d/.test(reference)
  return isVersion || maybeReference(reference) === undefined
}

function requireBlob(archive: Archive, descriptor: Descriptor): void {
  const size = archive.sizeOf(descriptor.digest)
  if (size === undefined) throw refused(`blob ${descriptor.digest} is missing or damaged`)
  if (size !== descriptor.size) throw refused(`blob ${descriptor.digest} has the wrong size`)
}

/** At least one platform must be whole; says what is missing if none is. */
function requireComplete(archive: Archive, tree: ImageTree): void {
  if (tree.images.some(({ isComplete }) => isComplete)) return
  const missing = tree.images
    .flatMap(({ manifest }) => manifest.layers)
    .find((layer) => archive.sizeOf(layer.digest) === undefined)
  const digest = missing?.digest ?? tree.absent[0]?.digest
  if (digest === undefined) throw refused(`index ${tree.digest} lists no images`)
  throw refused(`content of ${digest} is missing or damaged`)
}

function dockerNames(archive: Archive, bytes: Uint8Array): DockerNames {
  const names = new Map<Digest, readonly string[]>()
  for (const image of decodeDockerArchive(bytes)) {
    const config = archive.file(image.Config)
    if (config !== undefined) names.set(config.digest, repoTags(image))
  }
  return names
}

function repoTags(image: DockerArchiveDocument[number]): string[] {
  return (image.RepoTags ?? []).map((tag) => canonicalTag(parseReference(tag)))
}

async function readDockerArchive(
  archive: Archive,
  document: DockerArchiveDocument,
): Promise<ArchiveImage[]> {
  if (document.length === 0) throw refused('manifest.json lists no images')
  const images: ArchiveImage[] = []
  for (const image of document) {
    const { digest } = await archive.add(await synthesise(archive, image))
    const tree = await readImageTree(archive, digest)
    requireComplete(archive, tree)
    images.push({ tree, tags: repoTags(image) })
  }
  return images
}

/** An OCI manifest for an image of a docker-archive; member order is part of its identity. */
async function synthesise(
  archive: Archive,
  image: DockerArchiveDocument[number],
): Promise<Uint8Array> {
  const config = required(archive, image.Config)
  const bytes = await config.document()
  if (bytes === undefined) throw documentTooLarge(`image archive: ${image.Config}`)
  const { rootfs } = decodeConfig(bytes, image.Config)
  if (rootfs.diff_ids.length !== image.Layers.length) {
    throw refused(`${image.Config} and manifest.json have different numbers of layers`)
  }
  const layers = []
  for (const path of image.Layers) {
    const layer = required(archive, path)
    const mediaType = await layerMediaType(layer)
    const named = mediaType === undefined ? await plainLayer(archive, layer) : layer
    layers.push(describe(mediaType ?? MEDIA_TYPES.layer, named))
  }
  return encodeManifest(describe(MEDIA_TYPES.config, config), layers)
}

/** Undefined: no manifest may name a layer that is packed so. */
async function layerMediaType(layer: StagedBlob): Promise<string | undefined> {
  const format = detectFormat(await layer.head(MAGIC_BYTES))
  if (format === 'xz' || format === 'bzip2') return undefined
  return { plain: MEDIA_TYPES.layer, gzip: MEDIA_TYPES.gzipLayer, zstd: MEDIA_TYPES.zstdLayer }[
    format
  ]
}

/** The tar of a layer, as a blob of its own. */
function plainLayer(archive: Archive, layer: StagedBlob): Promise<StagedBlob> {
  const limits = { subject: `layer ${layer.digest}`, maxOutputBytes: MAX_LAYER_BYTES }
  return archive.addAll(decompress(layer.read(), limits))
}

function required(archive: Archive, path: string): StagedBlob {
  const blob = archive.file(path)
  if (blob === undefined) throw refused(`${JSON.stringify(path)} is missing`)

  return blob
}

function refused(what: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `image archive: ${what}`)
}
