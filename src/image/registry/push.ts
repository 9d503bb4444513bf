/**
 * Implements `push`. If some platforms of a multi-platform image are missing on this node, only the
 * image for this host is pushed. Nodes do not keep compressed layers (`image-conversion.ts`).
 * Unless the registry already has the original layers, they are compressed again, which gives the
 * image a different digest in the registry.
 */
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import { convertImage, type BlobSource } from '../archives/image-conversion.ts'
import { layersOf, readImageTree, type ImageTree, type PlatformImage } from '../oci/image-tree.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'
import { MEDIA_TYPES, decodeImageDocument, type Descriptor } from '../oci/oci-document.ts'
import type { ProgressHandler } from '../interfaces.ts'
import { canonicalTag, familiarName, parseReference } from '../oci/reference.ts'
import { splitName } from './endpoints.ts'
import type { Repository } from './registry-client.ts'
import { bytesBody } from './registry-session.ts'
import { TRANSFER_RETRY_MS } from './retry.ts'
import { hasBlob, uploadBlob } from './upload.ts'

const MAX_CONCURRENT_UPLOADS = 3

interface PushComponents {
  readonly clock: Clock
  readonly parts: ImageStorage
  readonly local: LocalImages
}

interface PushOptions {
  readonly repository: Repository
  readonly signal: AbortSignal
  readonly onStep: ProgressHandler
}

/** The documents to push, children before parents. */
interface PushPlan {
  readonly images: readonly PlatformImage[]
  /** The indexes other than the root. */
  readonly indexes: readonly Digest[]
  readonly root: Digest
}

/**
 * Pushes an image and its signatures to a registry.
 * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT, ABORTED
 */
export async function pushImage(
  { clock, parts, local }: PushComponents,
  reference: string,
  { repository, signal, onStep }: PushOptions,
): Promise<void> {
  const parsed = parseReference(reference)
  const name = canonicalTag(parsed)
  const found = parsed.digest === undefined ? await local.lookup(reference) : undefined
  if (found?.name !== name) {
    const reason = 'no image on this node has this name'
    throw new SwarmError('NOT_FOUND', `image "${reference}": ${reason}; see: skein image ls`)
  }
  const tag = name.slice(parsed.name.length + 1)
  onStep({ status: `The push refers to repository [${familiarName(parsed.name)}]` })
  const { content, tree } = await toPushableForm(parts, await local.tree(found.digest), {
    repository,
    signal,
  })
  const { images, indexes, root } = await planPush(content, local, tree)

  const blobs = new Map(
    images.flatMap(({ manifest }) =>
      [...manifest.layers, manifest.config].map(({ digest, size }) => [digest, size] as const),
    ),
  )
  const configs = new Set(images.map(({ manifest }) => manifest.config.digest))
  await forEachConcurrently([...blobs], MAX_CONCURRENT_UPLOADS, async ([digest, size]) => {
    const mountFrom = await findMountSource({ parts, local }, parsed.name, digest)
    const report: ProgressHandler = configs.has(digest) ? () => undefined : onStep
    await uploadBlob(
      { clock, content, repository, onStep: report },
      { digest, size, mountFrom },
      signal,
    )
  })
  const children = [...images.map(({ digest }) => digest), ...indexes.toReversed()]
  for (const digest of children) {
    if (digest !== root) await putDocument(content, repository, { digest, name: digest, signal })
  }
  const pushed = await putDocument(content, repository, { digest: root, name: tag, signal })
  const { signatures: store } = parts
  if (store.has(root) || store.has(found.digest)) {
    const { pushSignatures } = await import('../signatures/push-signatures.ts')
    const image = {
      original: found.digest,
      root: pushed,
      isConverted: tree.digest !== found.digest,
    }
    onStep({ status: await pushSignatures({ clock, store, repository }, image, signal) })
  }
  const { size } = pushed
  onStep({ status: `${tag}: digest: ${root} size: ${size}` })
  onStep({ status: '', pushed: { tag, digest: root, size } })
}

/**
 * Converts the image if necessary, so that every layer is either stored here or in the registry.
 */
async function toPushableForm(
  { content }: ImageStorage,
  tree: ImageTree,
  { repository, signal }: { readonly repository: Repository; readonly signal: AbortSignal },
): Promise<{ readonly content: BlobSource; readonly tree: ImageTree }> {
  const absent = tree.images
    .filter(({ isComplete }) => isComplete)
    .flatMap(layersOf)
    .filter(({ digest }) => content.sizeOf(digest) === undefined)
  const isInRegistry = await Promise.all(
    absent.map(({ digest }) =>
      repository
        .failover({ limitMs: TRANSFER_RETRY_MS, signal })
        .run(() => hasBlob(repository, digest, signal)),
    ),
  )
  if (isInRegistry.every(Boolean)) return { content, tree }
  const { root, content: converted } = await convertImage(content, tree, async (layer) => {
    const { digest, diffId, mediaType, size } = layer
    if (content.sizeOf(digest) !== undefined) return { mediaType, digest, size }
    const gzipDigest = await storeCompressed(content, diffId)
    return {
      mediaType: MEDIA_TYPES.gzipLayer,
      digest: gzipDigest,
      size: content.sizeOf(gzipDigest) ?? 0,
    }
  })
  return { content: converted, tree: await readImageTree(converted, root) }
}

/** Stores a gzipped copy of a layer's tar, which lasts until the next garbage collection. */
async function storeCompressed(content: ContentStore, diffId: Digest): Promise<Digest> {
  const blob = await content.stage()
  try {
    const gzip = createGzip()
    const piping = pipeline(Readable.from(content.read(diffId), { objectMode: false }), gzip)
    piping.catch(() => undefined)
    for await (const chunk of gzip) await blob.append(chunk as Uint8Array)
    await piping
    return await content.commit(blob)
  } finally {
    await blob.discard()
  }
}

/** Plans to push the whole tree if it is complete on this node, and this host's image otherwise. */
async function planPush(
  content: BlobSource,
  local: LocalImages,
  tree: ImageTree,
): Promise<PushPlan> {
  const referenced: Digest[] = []
  for (const digest of tree.indexes) {
    const document = decodeImageDocument(await content.document(digest), `manifest ${digest}`)
    if (document.type === 'index')
      referenced.push(...document.index.manifests.map((entry) => entry.digest))
  }
  const known = new Set([...tree.indexes, ...tree.images.map(({ digest }) => digest)])
  const hasAllManifests = referenced.every((digest) => known.has(digest))
  if (hasAllManifests && tree.images.every(({ isComplete }) => isComplete)) {
    const indexes = tree.indexes.filter((digest) => digest !== tree.digest)
    return { images: tree.images, indexes, root: tree.digest }
  }
  const image = local.primaryImage(tree)
  if (image === undefined) {
    throw new SwarmError('NOT_FOUND', `image ${tree.digest}: incomplete on this node`)
  }
  return { images: [image], indexes: [], root: image.digest }
}

/** Finds another repository in the same registry that has this blob, judging by local tags. */
async function findMountSource(
  { parts, local }: Pick<PushComponents, 'parts' | 'local'>,
  targetRepository: string,
  blob: Digest,
): Promise<string | undefined> {
  const { host } = splitName(targetRepository)
  for (const [name, { digest }] of parts.tags.tags()) {
    const repository = name.slice(0, name.lastIndexOf(':'))
    if (repository === targetRepository || splitName(repository).host !== host) continue
    const images = (await local.maybeTree(digest))?.images ?? []
    const hasLayer = images.some(({ manifest }) =>
      manifest.layers.some((entry) => entry.digest === blob),
    )
    if (hasLayer) return splitName(repository).path
  }
  return undefined
}

interface DocumentUpload {
  readonly digest: Digest
  /** The tag or digest to store the document under. */
  readonly name: string
  readonly signal: AbortSignal
}

/** Uploads an index or manifest and returns its descriptor. */
async function putDocument(
  content: BlobSource,
  repository: Repository,
  { digest, name, signal }: DocumentUpload,
): Promise<Descriptor> {
  const bytes = new Uint8Array(await content.document(digest))
  const document = decodeImageDocument(bytes, `manifest ${digest}`)
  const { mediaType = MEDIA_TYPES[document.type] } =
    document.type === 'index' ? document.index : document.manifest
  const request = { method: 'PUT', headers: { 'Content-Type': mediaType }, body: bytesBody(bytes) }
  await repository
    .failover({ limitMs: TRANSFER_RETRY_MS, signal })
    .run(() => repository.send(`manifests/${name}`, { ...request, signal }))
  return { mediaType, digest, size: bytes.length }
}
