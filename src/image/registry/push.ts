/**
 * `push`: an image of this node goes to a registry. Of an image for several platforms of which some
 * are not here, it is the one for this host. Compressed layers are not kept here (`image-form.ts`):
 * unless the registry has them, they are compressed again, and the image has another digest there.
 */
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import { eachOf } from '../each-of.ts'
import { convertImage } from '../archives/image-conversion.ts'
import type { BlobSource } from '../archives/image-conversion.ts'
import { layersOf, readImageTree } from '../oci/image-tree.ts'
import type { ImageTree, PlatformImage } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'
import { MEDIA_TYPES, decodeImageDocument } from '../oci/oci-document.ts'
import type { OnStep } from '../ports.ts'
import { canonicalTag, familiar, parseReference } from '../oci/reference.ts'
import { splitName } from './endpoints.ts'
import type { Repository } from './registry-client.ts'
import { hasBlob, uploadBlob } from './upload.ts'

/** Blobs that are sent at once. */
const UPLOADS_AT_ONCE = 3

/** Where pushed images are. */
interface PushParts {
  readonly clock: Clock
  readonly parts: ImageParts
  readonly local: LocalImages
}

/** Where an image goes, and who is told. */
interface PushOptions {
  readonly repository: Repository
  readonly signal: AbortSignal
  readonly onStep: OnStep
}

/** What a registry is to have, parts first. */
interface Shipment {
  readonly images: readonly PlatformImage[]
  /** Below the root. */
  readonly indexes: readonly Digest[]
  readonly root: Digest
}

/** Sends an image. @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT, ABORTED */
export async function pushImage(
  { clock, parts, local }: PushParts,
  reference: string,
  { repository, signal, onStep }: PushOptions,
): Promise<void> {
  const parsed = parseReference(reference)
  const name = canonicalTag(parsed)
  const found = parsed.digest === undefined ? await local.lookup(reference) : undefined
  if (found?.name !== name) {
    const what = 'no image on this node has this name'
    throw new SwarmError('NOT_FOUND', `image "${reference}": ${what}; see: skein image ls`)
  }
  const tag = name.slice(parsed.name.length + 1)
  onStep({ status: `The push refers to repository [${familiar(parsed.name)}]` })
  const { content, tree } = await sendable(parts, await local.tree(found.digest), {
    repository,
    signal,
  })
  const { images, indexes, root } = await shipmentOf(content, local, tree)

  const blobs = new Map(
    images.flatMap(({ manifest }) =>
      [...manifest.layers, manifest.config].map(({ digest, size }) => [digest, size] as const),
    ),
  )
  const quiet = new Set(images.map(({ manifest }) => manifest.config.digest))
  await eachOf([...blobs], UPLOADS_AT_ONCE, async ([digest, size]) => {
    const elsewhere = await siblingOf({ parts, local }, parsed.name, digest)
    const tell: OnStep = quiet.has(digest) ? () => undefined : onStep
    await uploadBlob(
      { clock, content, repository, onStep: tell },
      { digest, size, elsewhere },
      signal,
    )
  })
  const below = [...images.map(({ digest }) => digest), ...indexes.toReversed()]
  for (const digest of below) {
    if (digest !== root) await putDocument(content, repository, { digest, name: digest, signal })
  }
  const size = await putDocument(content, repository, { digest: root, name: tag, signal })
  onStep({ status: `${tag}: digest: ${root} size: ${size}` })
  onStep({ status: '', pushed: { tag, digest: root, size } })
}

/** The image with layers that are here, or that the registry has. */
async function sendable(
  { content }: ImageParts,
  tree: ImageTree,
  { repository, signal }: { readonly repository: Repository; readonly signal: AbortSignal },
): Promise<{ readonly content: BlobSource; readonly tree: ImageTree }> {
  const absent = tree.images
    .filter(({ isComplete }) => isComplete)
    .flatMap(layersOf)
    .filter(({ digest }) => content.sizeOf(digest) === undefined)
  const isThere = await Promise.all(absent.map(({ digest }) => hasBlob(repository, digest, signal)))
  if (isThere.every(Boolean)) return { content, tree }
  const { root, content: formed } = await convertImage(content, tree, async (layer) => {
    const { digest, diffId, mediaType, size } = layer
    if (content.sizeOf(digest) !== undefined) return { mediaType, digest, size }
    const packed = await compressedBlob(content, diffId)
    return { mediaType: MEDIA_TYPES.gzipLayer, digest: packed, size: content.sizeOf(packed) ?? 0 }
  })
  return { content: formed, tree: await readImageTree(formed, root) }
}

/** Stores a layer's tar as gzip: for as long as nothing is collected. */
async function compressedBlob(content: ContentStore, diffId: Digest): Promise<Digest> {
  const blob = await content.stage()
  try {
    const gzip = createGzip()
    const feeding = pipeline(Readable.from(content.read(diffId), { objectMode: false }), gzip)
    feeding.catch(() => undefined)
    for await (const chunk of gzip) await blob.append(chunk as Uint8Array)
    await feeding
    return await content.commit(blob)
  } finally {
    await blob.discard()
  }
}

/** The whole tree if all that its indexes name is here, else this host's image. */
async function shipmentOf(
  content: BlobSource,
  local: LocalImages,
  tree: ImageTree,
): Promise<Shipment> {
  const named: Digest[] = []
  for (const digest of tree.indexes) {
    const document = decodeImageDocument(await content.document(digest), `manifest ${digest}`)
    if (document.type === 'index') named.push(...document.index.manifests.map((one) => one.digest))
  }
  const known = new Set([...tree.indexes, ...tree.images.map(({ digest }) => digest)])
  const isWhole = named.every((digest) => known.has(digest))
  if (isWhole && tree.images.every(({ isComplete }) => isComplete)) {
    const indexes = tree.indexes.filter((digest) => digest !== tree.digest)
    return { images: tree.images, indexes, root: tree.digest }
  }
  const image = local.shown(tree)
  if (image === undefined) {
    throw new SwarmError('NOT_FOUND', `image ${tree.digest}: is not complete on this node`)
  }
  return { images: [image], indexes: [], root: image.digest }
}

/** Another repository of the same registry after which an image with this blob is named here. */
async function siblingOf(
  { parts, local }: Pick<PushParts, 'parts' | 'local'>,
  own: string,
  blob: Digest,
): Promise<string | undefined> {
  const { host } = splitName(own)
  for (const [name, { digest }] of parts.tags.tags()) {
    const repository = name.slice(0, name.lastIndexOf(':'))
    if (repository === own || splitName(repository).host !== host) continue
    const images = (await local.maybeTree(digest))?.images ?? []
    const hasIt = images.some(({ manifest }) => manifest.layers.some((one) => one.digest === blob))
    if (hasIt) return splitName(repository).path
  }
  return undefined
}

interface Document {
  readonly digest: Digest
  /** Tag or digest under which the registry is to have it. */
  readonly name: string
  readonly signal: AbortSignal
}

/** Sends an index or manifest; resolves to its size. */
async function putDocument(
  content: BlobSource,
  repository: Repository,
  { digest, name, signal }: Document,
): Promise<number> {
  const bytes = new Uint8Array(await content.document(digest))
  const document = decodeImageDocument(bytes, `manifest ${digest}`)
  const { mediaType = MEDIA_TYPES[document.type] } =
    document.type === 'index' ? document.index : document.manifest
  const answer = await repository.ask(`manifests/${name}`, {
    method: 'PUT',
    headers: { 'Content-Type': mediaType },
    body: () => bytes,
    signal,
  })
  await answer.body?.cancel()
  return bytes.length
}
