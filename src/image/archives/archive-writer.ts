/**
 * Writes archives that are both an OCI layout and a docker-archive, so that any container engine
 * can read them. Images share their blobs, which are streamed from the store and verified as they
 * are written.
 *
 * For a multi-platform image, the archive contains the platforms that are complete on this node.
 * The index is unchanged, so the image keeps its digest. Layers that are only stored as
 * uncompressed tars are saved in that form, under a new manifest. The original manifests and
 * indexes are included too and are referenced by an annotation, so Skein restores the original
 * digest on load. So is a signed index of which only one platform is saved.
 *
 * Signatures are not listed in `index.json`, where other engines would mistake them for images.
 * Sources: OCI image-spec `image-layout.md`; moby `image/tarexport/save.go`.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../../base/errors.ts'
import {
  DIGEST_ANNOTATION,
  NAME_ANNOTATION,
  REFERENCE_ANNOTATION,
  signaturesPath,
} from './archive-images.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import { digestHex, digestFromHex, type Digest } from '../oci/digest.ts'
import { hasOriginalBlobs, describeStoredLayer, convertImage } from './image-conversion.ts'
import type { BlobSource } from './image-conversion.ts'
import { blobsOf, readImageTree, type ImageTree, type PlatformImage } from '../oci/image-tree.ts'
import { MEDIA_TYPES, decodeImageDocument } from '../oci/oci-document.ts'
import type { Descriptor, ManifestDocument } from '../oci/oci-document.ts'
import { familiarName } from '../oci/reference.ts'
import { tarEnd, tarHeader, tarMember, tarPadding } from '../../formats/tar/tar-writer.ts'
import { encodeJson } from '../../base/json.ts'

/** An image to write to an archive. */
export interface SavedImage {
  readonly tree: ImageTree
  /** The image presented to readers that support only one platform. */
  readonly image: PlatformImage
  /** Canonical names. An image without names is identified by its digest. */
  readonly names: readonly string[]
  /** The signed index that `tree` was selected from. The signatures apply only along with it. */
  readonly signedIndex?: ImageTree
}

/** An image as listed in an archive's metadata files. */
interface ListedImage {
  /** The image's index or manifest. */
  readonly root: Descriptor
  readonly manifest: Pick<ManifestDocument, 'config' | 'layers'>
  readonly names: readonly string[]
}

/** Returns the path of a blob inside an archive. */
export function blobPath(digest: Digest): string {
  return `blobs/sha256/${digestHex(digest)}`
}

/** Returns the metadata files that list an archive's images, keyed by path. */
export function archiveDocuments(images: readonly ListedImage[]): ReadonlyMap<string, Uint8Array> {
  const manifests = images.flatMap(({ root, names }) =>
    names.length === 0
      ? [root]
      : names.map((name) => {
          const tag = name.slice(name.lastIndexOf(':') + 1)
          const named = { [NAME_ANNOTATION]: name, [REFERENCE_ANNOTATION]: tag }
          return { ...root, annotations: { ...root.annotations, ...named } }
        }),
  )
  const docker = images.map(({ manifest, names }) => ({
    Config: blobPath(manifest.config.digest),
    RepoTags: names.length === 0 ? null : names.map(familiarName),
    Layers: manifest.layers.map(({ digest }) => blobPath(digest)),
  }))
  return new Map([
    ['oci-layout', encodeJson({ imageLayoutVersion: '1.0.0' })],
    ['index.json', encodeJson({ schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests })],
    ['manifest.json', encodeJson(docker)],
  ])
}

/**
 * Streams an archive of `images`.
 * @yields the bytes of the archive
 * @throws NOT_FOUND if an image is removed while it is being written, STORAGE_CORRUPT
 */
export async function* writeArchive(
  { content, signatures }: Pick<ImageStorage, 'content' | 'signatures'>,
  images: readonly SavedImage[],
): AsyncGenerator<Uint8Array, void> {
  const listed: ListedImage[] = []
  const blobs = new Map<Digest, BlobSource>()
  for (const image of images) {
    const { names, signedIndex: original = image.tree } = image
    const writable = await toWritableForm(content, image)
    const root = await describeRoot(writable.content, writable.tree.digest)
    const annotations = { [DIGEST_ANNOTATION]: original.digest }
    const isConverted = writable.tree.digest !== original.digest
    listed.push({
      root: isConverted ? { ...root, annotations } : root,
      manifest: writable.image.manifest,
      names,
    })
    const complete = writable.tree.images.filter((candidate) => candidate.isComplete)
    const originals = isConverted ? image.tree.images.map(({ digest }) => digest) : []
    const digests = [
      ...writable.tree.indexes,
      ...complete.flatMap(blobsOf),
      ...original.indexes,
      ...originals,
    ]
    for (const digest of digests) blobs.set(digest, writable.content)
  }
  for (const [path, bytes] of archiveDocuments(listed)) yield tarMember({ path }, bytes)
  for (const digest of blobs.keys()) {
    if (!signatures.has(digest)) continue
    yield tarMember({ path: signaturesPath(digest) }, encodeJson(await signatures.read(digest)))
  }
  for (const [digest, source] of blobs) yield* blobMember(source, digest)
  yield tarEnd()
}

/** Returns the image in a form that can be written from the content on this node. */
async function toWritableForm(
  content: ContentStore,
  { tree, image }: SavedImage,
): Promise<Pick<SavedImage, 'tree' | 'image'> & { readonly content: BlobSource }> {
  if (hasOriginalBlobs(content, tree)) return { content, tree, image }
  const convertLayer = async (
    layer: Parameters<typeof describeStoredLayer>[1],
  ): Promise<Descriptor> => Promise.resolve(describeStoredLayer(content, layer))
  const { root, content: converted } = await convertImage(content, tree, convertLayer)
  const plainTree = await readImageTree(converted, root)
  const { digest: id } = image.manifest.config
  const matching = plainTree.images.find(({ manifest }) => manifest.config.digest === id)
  return { content: converted, tree: plainTree, image: matching ?? image }
}

async function describeRoot(content: BlobSource, digest: Digest): Promise<Descriptor> {
  const bytes = await content.document(digest)
  const document = decodeImageDocument(bytes, `manifest ${digest}`)
  const written = document.type === 'index' ? document.index : document.manifest
  return { mediaType: written.mediaType ?? MEDIA_TYPES[document.type], digest, size: bytes.length }
}

async function* blobMember(content: BlobSource, digest: Digest): AsyncGenerator<Uint8Array> {
  const sizeBytes = content.sizeOf(digest) ?? 0
  const hash = createHash('sha256')
  yield tarHeader({ path: blobPath(digest), sizeBytes })
  for await (const bytes of content.read(digest)) {
    hash.update(bytes)
    yield bytes
  }
  if (digestFromHex(hash.digest('hex')) !== digest) {
    throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: content does not match its digest`)
  }
  yield tarPadding(sizeBytes)
}
