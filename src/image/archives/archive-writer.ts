/**
 * Writes archives that are an OCI layout and a docker-archive at once, so that every engine reads
 * them: images share their blobs, which come straight from the store and are checked on the way.
 *
 * Of an image for several platforms, those that are complete here are in the archive; its index
 * stays as it is, so that the image keeps its digest. Layers that are here as plain tars only are
 * saved so, under a manifest of their own. The image's own documents are beside it, and an
 * annotation names them: loaded by Skein, the image has its digest again. Sources: OCI image-spec
 * `image-layout.md`; moby `image/tarexport/save.go`.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../../base/errors.ts'
import { DIGEST_ANNOTATION, NAME_ANNOTATION, REFERENCE_ANNOTATION } from './archive-images.ts'
import type { ContentStore } from '../storage/content-store.ts'
import { digestHex, digestOfHex } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { hasOriginalBlobs, describeStoredLayer, convertImage } from './image-conversion.ts'
import type { BlobSource } from './image-conversion.ts'
import { blobsOf, readImageTree } from '../oci/image-tree.ts'
import type { ImageTree, PlatformImage } from '../oci/image-tree.ts'
import { MEDIA_TYPES, decodeImageDocument } from '../oci/oci-document.ts'
import type { Descriptor, ManifestDocument } from '../oci/oci-document.ts'
import { familiar } from '../oci/reference.ts'
import { tarEnd, tarHeader, tarMember, tarPadding } from '../../formats/tar/tar-writer.ts'

/** An image on its way into an archive. */
export interface SavedImage {
  readonly tree: ImageTree
  /** What readers get that know one platform only. */
  readonly image: PlatformImage
  /** Canonical names; without any it is found by its digest. */
  readonly names: readonly string[]
}

/** An image as the documents of an archive list it. */
interface ListedImage {
  /** Its index or manifest. */
  readonly root: Descriptor
  readonly manifest: Pick<ManifestDocument, 'config' | 'layers'>
  readonly names: readonly string[]
}

/** Where an archive has a blob. */
export function blobPath(digest: Digest): string {
  return `blobs/sha256/${digestHex(digest)}`
}

/** What lists the images of an archive, by its path there. */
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
    RepoTags: names.length === 0 ? null : names.map(familiar),
    Layers: manifest.layers.map(({ digest }) => blobPath(digest)),
  }))
  return new Map([
    ['oci-layout', json({ imageLayoutVersion: '1.0.0' })],
    ['index.json', json({ schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests })],
    ['manifest.json', json(docker)],
  ])
}

/**
 * An archive of these images.
 * @yields its bytes
 * @throws NOT_FOUND when an image is removed meanwhile, STORAGE_CORRUPT
 */
export async function* writeArchive(
  content: ContentStore,
  images: readonly SavedImage[],
): AsyncGenerator<Uint8Array, void> {
  const listed: ListedImage[] = []
  const blobs = new Map<Digest, BlobSource>()
  for (const image of images) {
    const { names } = image
    const form = await plain(content, image)
    const root = await describeRoot(form.content, form.tree.digest)
    const annotations = { [DIGEST_ANNOTATION]: image.tree.digest }
    const isOther = form.tree.digest !== image.tree.digest
    listed.push({
      root: isOther ? { ...root, annotations } : root,
      manifest: form.image.manifest,
      names,
    })
    const complete = form.tree.images.filter((one) => one.isComplete)
    const own = isOther ? image.tree.images.map(({ digest }) => digest) : []
    const all = [...form.tree.indexes, ...complete.flatMap(blobsOf), ...image.tree.indexes, ...own]
    for (const digest of all) blobs.set(digest, form.content)
  }
  for (const [path, bytes] of archiveDocuments(listed)) yield tarMember({ path }, bytes)
  for (const [digest, source] of blobs) yield* blobMember(source, digest)
  yield tarEnd()
}

/** An image as it can be written from what is here. */
async function plain(
  content: ContentStore,
  { tree, image }: SavedImage,
): Promise<Pick<SavedImage, 'tree' | 'image'> & { readonly content: BlobSource }> {
  if (hasOriginalBlobs(content, tree)) return { content, tree, image }
  const formOf = async (layer: Parameters<typeof describeStoredLayer>[1]): Promise<Descriptor> =>
    Promise.resolve(describeStoredLayer(content, layer))
  const { root, content: formed } = await convertImage(content, tree, formOf)
  const plainTree = await readImageTree(formed, root)
  const { digest: id } = image.manifest.config
  const same = plainTree.images.find(({ manifest }) => manifest.config.digest === id)
  return { content: formed, tree: plainTree, image: same ?? image }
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
  if (digestOfHex(hash.digest('hex')) !== digest) {
    throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: content does not match its digest`)
  }
  yield tarPadding(sizeBytes)
}

function json(value: unknown): Uint8Array {
  return Buffer.from(JSON.stringify(value))
}
