/**
 * Lists the images in an archive, with their names. An archive is an OCI layout, a docker-archive,
 * or both at once (as saved by Docker ≥ 25). The OCI layout (`index.json`) takes precedence, and
 * names come from its annotations or from `manifest.json`.
 *
 * A docker-archive has no image manifest, so one is generated deterministically: the same archive
 * gives the same digest on every node. Sources: OCI image-spec `image-layout.md`; moby
 * `image/tarexport/load.go`; containerd's `io.containerd.image.name`.
 */

import { SwarmError } from '../../base/errors.ts'
import type { Archive } from './archive.ts'
import { documentTooLarge, type StagedBlob } from '../storage/staged-blob.ts'
import { digestHex, isDigest, type Digest } from '../oci/digest.ts'
import { MAGIC_BYTES, detectFormat, decompress } from './decompression.ts'
import { readImageTree, type ImageTree } from '../oci/image-tree.ts'
import {
  MEDIA_TYPES,
  decodeConfig,
  decodeDockerArchive,
  decodeImageDocument,
  toDescriptor,
  encodeManifest,
  mayReferenceImage,
} from '../oci/oci-document.ts'
import type { Descriptor, DockerArchiveDocument } from '../oci/oci-document.ts'
import { DEFAULT_TAG, canonicalTag, tryParseReference, parseReference } from '../oci/reference.ts'
import { isSignatureDocument } from '../oci/signature-documents.ts'
import { MAX_LAYER_BYTES } from '../unpack/layer-unpacker.ts'

/** An image in an archive. It has been checked to be complete for at least one platform. */
export interface ArchiveImage {
  readonly tree: ImageTree
  /** Canonical tags; empty for an untagged image. */
  readonly tags: readonly string[]
  /**
   * The image's reference annotation, which may be a tag without a repository, such as `latest`.
   */
  readonly bareTag?: string | undefined
}

/** Names by config digest, from `manifest.json`. */
type DockerNames = ReadonlyMap<Digest, readonly string[]>

/** Annotation for the image's canonical name. */
export const NAME_ANNOTATION = 'io.containerd.image.name'
/**
 * Annotation for the image's original digest, set if the archive stores its layers in a different
 * form.
 */
export const DIGEST_ANNOTATION = 'skein.image.digest'
/**
 * Annotation for the image's tag, or whatever reference was passed to the tool that wrote the
 * archive.
 */
export const REFERENCE_ANNOTATION = 'org.opencontainers.image.ref.name'

/** The values of the annotation `kind` with which `cosign save` marks what is not an image. */
const COSIGN_KINDS = ['dev.cosignproject.cosign/sigs', 'dev.cosignproject.cosign/atts']

/** Returns the path at which Skein's archives hold the signatures of an index or manifest. */
export function signaturesPath(digest: Digest): string {
  return `signatures/${digestHex(digest)}.json`
}

/** Returns the entries of `index.json` that are signatures or attestations from cosign. */
export async function readAttachments(archive: Archive): Promise<readonly Digest[]> {
  const bytes = await archive.readFile('index.json')
  const document = bytes && decodeImageDocument(bytes, 'index.json')
  const attachments = new Set<Digest>()
  for (const entry of document?.type === 'index' ? document.index.manifests : []) {
    if (mayReferenceImage(entry) && (await isAttachment(archive, entry)))
      attachments.add(entry.digest)
  }
  return [...attachments]
}

async function isAttachment(archive: Archive, descriptor: Descriptor): Promise<boolean> {
  const { digest, annotations } = descriptor
  requireBlob(archive, descriptor)
  if (COSIGN_KINDS.includes(annotations?.['kind'] ?? '')) return true
  const reference = annotations?.[REFERENCE_ANNOTATION] ?? ''
  return isSignatureDocument(await archive.document(digest), reference)
}

/**
 * Returns the images in `archive`.
 * @throws INVALID_ARGUMENT
 */
export async function readArchiveImages(archive: Archive): Promise<ArchiveImage[]> {
  const index = await archive.readFile('index.json')
  const docker = await archive.readFile('manifest.json')
  if (index !== undefined) {
    const names = docker === undefined ? new Map() : readDockerNames(archive, docker)
    return readLayout(archive, index, names)
  }
  if (docker !== undefined) return readDockerArchive(archive, decodeDockerArchive(docker))
  if (archive.file('repositories') !== undefined) {
    throw invalidArchive(
      'saved by a Docker version before 1.10; save it again with a newer version',
    )
  }
  throw invalidArchive('contains neither index.json nor manifest.json')
}

async function readLayout(
  archive: Archive,
  bytes: Uint8Array,
  names: DockerNames,
): Promise<ArchiveImage[]> {
  const document = decodeImageDocument(bytes, 'index.json')
  if (document.type !== 'index') throw invalidArchive('index.json is not an index')
  const images = new Map<Digest, ArchiveImage>()
  for (const descriptor of document.index.manifests) {
    if (!mayReferenceImage(descriptor) || (await isAttachment(archive, descriptor))) continue
    const image = await readLayoutImage(archive, descriptor, names)
    const tags = new Set([...(images.get(descriptor.digest)?.tags ?? []), ...image.tags])
    images.set(descriptor.digest, { ...image, tags: [...tags] })
  }
  if (images.size === 0) throw invalidArchive('index.json lists no images')
  return [...images.values()]
}

async function readLayoutImage(
  archive: Archive,
  descriptor: Descriptor,
  names: DockerNames,
): Promise<ArchiveImage> {
  const archivedTree = await readImageTree(archive, descriptor.digest)
  requireComplete(archive, archivedTree)
  const tree = (await readOriginalTree(archive, descriptor)) ?? archivedTree
  const configs = tree.images.map((image) => image.manifest.config.digest)
  const dockerTags = configs.flatMap((config) => names.get(config) ?? [])
  const bareTag = descriptor.annotations?.[REFERENCE_ANNOTATION]
  return { tree, tags: layoutTags(descriptor, dockerTags), bareTag }
}

/**
 * Returns the image as it was before `save` converted its layers, if the archive includes the
 * original manifests and indexes.
 */
async function readOriginalTree(
  archive: Archive,
  { annotations }: Descriptor,
): Promise<ImageTree | undefined> {
  const digest = annotations?.[DIGEST_ANNOTATION]
  if (digest === undefined || !isDigest(digest)) return undefined
  if (archive.sizeOf(digest) === undefined) return undefined
  const tree = await readImageTree(archive, digest)
  return tree.images.some(({ isComplete }) => isComplete) ? tree : undefined
}

function layoutTags(descriptor: Descriptor, dockerTags: readonly string[]): string[] {
  const name = descriptor.annotations?.[NAME_ANNOTATION]
  if (name !== undefined) return [canonicalTag(parseReference(name))]
  if (dockerTags.length > 0) return [...dockerTags]
  const reference = descriptor.annotations?.[REFERENCE_ANNOTATION]
  if (reference === undefined || isBareTag(reference)) return []
  return [canonicalTag(parseReference(reference))]
}

/**
 * Tools write `web:1`, `web`, or only the tag (`latest`, `v1.2`, `2026-01`). A single word is
 * treated as a repository unless it looks like a version or is not a valid repository name.
 */
function isBareTag(reference: string): boolean {
  if (!/^\w[\w.-]{0,127}$/.test(reference)) return false
  const isVersion = reference === DEFAULT_TAG || /^v?\d/.test(reference)
  return isVersion || tryParseReference(reference) === undefined
}

function requireBlob(archive: Archive, descriptor: Descriptor): void {
  const size = archive.sizeOf(descriptor.digest)
  if (size === undefined) throw invalidArchive(`blob ${descriptor.digest} is missing or damaged`)
  if (size !== descriptor.size) throw invalidArchive(`blob ${descriptor.digest} has the wrong size`)
}

/**
 * Checks that at least one platform is complete. Otherwise throws an error that names the missing
 * content.
 */
function requireComplete(archive: Archive, tree: ImageTree): void {
  if (tree.images.some(({ isComplete }) => isComplete)) return
  const missing = tree.images
    .flatMap(({ manifest }) => manifest.layers)
    .find((layer) => archive.sizeOf(layer.digest) === undefined)
  const digest = missing?.digest ?? tree.absent[0]?.digest
  if (digest === undefined) throw invalidArchive(`index ${tree.digest} lists no images`)
  throw invalidArchive(`content of ${digest} is missing or damaged`)
}

function readDockerNames(archive: Archive, bytes: Uint8Array): DockerNames {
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
  if (document.length === 0) throw invalidArchive('manifest.json lists no images')
  const images: ArchiveImage[] = []
  for (const image of document) {
    const { digest } = await archive.add(await generateManifest(archive, image))
    const tree = await readImageTree(archive, digest)
    requireComplete(archive, tree)
    images.push({ tree, tags: repoTags(image) })
  }
  return images
}

/** Generates an OCI manifest for a docker-archive image. The key order affects its digest. */
async function generateManifest(
  archive: Archive,
  image: DockerArchiveDocument[number],
): Promise<Uint8Array> {
  const config = requireFile(archive, image.Config)
  const bytes = await config.document()
  if (bytes === undefined) throw documentTooLarge(`image archive: ${image.Config}`)
  const { rootfs } = decodeConfig(bytes, image.Config)
  if (rootfs.diff_ids.length !== image.Layers.length) {
    throw invalidArchive(`${image.Config} and manifest.json have different numbers of layers`)
  }
  const layers = []
  for (const path of image.Layers) {
    const layer = requireFile(archive, path)
    const mediaType = await layerMediaType(layer)
    const blob = mediaType === undefined ? await decompressLayer(archive, layer) : layer
    layers.push(toDescriptor(mediaType ?? MEDIA_TYPES.layer, blob))
  }
  return encodeManifest(toDescriptor(MEDIA_TYPES.config, config), layers)
}

/** Returns the layer's media type, or undefined if its compression format has no media type. */
async function layerMediaType(layer: StagedBlob): Promise<string | undefined> {
  const format = detectFormat(await layer.head(MAGIC_BYTES))
  if (format === 'xz' || format === 'bzip2') return undefined
  return { plain: MEDIA_TYPES.layer, gzip: MEDIA_TYPES.gzipLayer, zstd: MEDIA_TYPES.zstdLayer }[
    format
  ]
}

/** Decompresses a layer into a separate blob. */
function decompressLayer(archive: Archive, layer: StagedBlob): Promise<StagedBlob> {
  const limits = { subject: `layer ${layer.digest}`, maxOutputBytes: MAX_LAYER_BYTES }
  return archive.addStream(decompress(layer.read(), limits))
}

function requireFile(archive: Archive, path: string): StagedBlob {
  const blob = archive.file(path)
  if (blob === undefined) throw invalidArchive(`${JSON.stringify(path)} is missing`)

  return blob
}

function invalidArchive(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `image archive: ${reason}`)
}
