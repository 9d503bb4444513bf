/** Exports the chosen platforms of images as a pack. */
import { SwarmError } from '../../base/errors.ts'
import type { Lazy } from '../../base/lazy.ts'
import { layerSource } from '../archives/image-loader.ts'
import type { ImageLayer } from '../archives/image-conversion.ts'
import { PlainFile } from '../chunks/plain-file.ts'
import type { CommandComponents } from '../image-commands.ts'
import type { Digest } from '../oci/digest.ts'
import { imageForHost, layersOf, type ImageTree, type PlatformImage } from '../oci/image-tree.ts'
import { choosePlatform, formatPlatform, parsePlatform, targetPlatform } from '../oci/platform.ts'
import type { Platform } from '../oci/platform.ts'
import { canonicalTag, tryParseReference } from '../oci/reference.ts'
import type { LookupOptions } from '../interfaces.ts'
import type { SignatureFinder } from '../signatures/signature-finder.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import { decodeMessage, encodeMessage, exportRequestSchema } from './catalogue.ts'
import { splitMessage, toBase64 } from './catalogue.ts'
import type { Catalogue } from './catalogue.ts'
import { buildPack, type PackItem } from './pack-builder.ts'
import type { PrepareOptions, PreparedImage } from './interfaces.ts'

export interface ExportComponents extends CommandComponents {
  readonly signatures: Lazy<SignatureFinder>
  readonly images: {
    obtain(reference: string, options: LookupOptions & { platform: string }): Promise<Digest>
  }
}

export async function prepareImage(
  components: ExportComponents,
  reference: string,
  options: PrepareOptions,
): Promise<PreparedImage> {
  const { parts, local, images } = components
  const { platforms } = options
  const hosts = platforms.length === 0 ? [parts.host] : platforms.map(parsePlatform)
  const chosen = new Map<Digest, PlatformImage>()
  const roots = new Set<Digest>()
  for (const host of hosts) {
    const platform = formatPlatform(host)
    const root = await images
      .obtain(reference, { ...options, platform })
      .catch((cause: unknown) => {
        if (!(cause instanceof SwarmError) || cause.message.includes(platform)) throw cause
        throw new SwarmError(cause.code, `${cause.message} (platform ${platform})`, { cause })
      })
    const image = requirePlatform(reference, await local.tree(root), host)
    chosen.set(image.digest, image)
    roots.add(root)
  }
  const [digest] = roots
  if (digest === undefined || roots.size > 1) {
    throw new SwarmError('UNAVAILABLE', `image "${reference}": it has just changed; try again`)
  }
  const parsed = tryParseReference(reference)
  const found = await local.lookup(reference)
  const isName = parsed?.digest === undefined && (found === undefined || found.name !== undefined)
  const problems = await collectSignatures(components, reference, { ...options, digest })
  return {
    reference,
    digest,
    name: isName && parsed !== undefined ? canonicalTag(parsed) : undefined,
    manifests: [...chosen.keys()],
    platforms: [...chosen.values()].map(({ platform }) => formatPlatform(platform)),
    warnings: problems.map((text) => `image ${reference} may lack its cosign signatures: ${text}`),
  }
}

/** Brings the signatures that exist elsewhere to this node, and returns what prevented that. */
async function collectSignatures(
  { parts, signatures }: ExportComponents,
  reference: string,
  options: PrepareOptions & { readonly digest: Digest },
): Promise<readonly string[]> {
  const finder = await signatures.get()
  // A pull has already asked the registry, which may be out of reach by now.
  if (parts.tags.isLoadedLocally(options.digest)) {
    await finder.gather(options.digest, options.signal)
    return []
  }
  const found = await finder.find(reference, { ...options, isTrusted: () => false })
  return found.signatures.length === 0 ? found.problems : []
}

/** A node accepts an image without an index on any platform, but it could not run it. */
function requirePlatform(reference: string, tree: ImageTree, host: Platform): PlatformImage {
  const image = imageForHost(tree, host)
  if (image && choosePlatform([image], targetPlatform([image.platform], host))) return image
  const offered = tree.images.map(({ platform }) => formatPlatform(platform)).join(', ')
  const problem = `it is built for ${offered}, but not for ${formatPlatform(host)}`
  throw new SwarmError('NOT_FOUND', `image "${reference}": ${problem}`)
}

export async function exportPack(
  { parts, local, retention, events }: ExportComponents,
  request: AsyncIterable<Uint8Array>,
): Promise<AsyncIterable<Uint8Array>> {
  const { message } = await splitMessage(request)
  const { images, since } = await decodeMessage(exportRequestSchema, message)
  const digests = new Set<Digest>()
  const items: PackItem[] = []
  for (const { reference, digest, manifests } of images) {
    retention.onUse(digest)
    const tree = await local.tree(digest)
    for (const index of tree.indexes) digests.add(index)
    for (const manifest of manifests) {
      const image = tree.images.find((candidate) => candidate.digest === manifest)
      if (image?.isComplete !== true) {
        throw new SwarmError('NOT_FOUND', `image "${reference}": it is no longer on this node`)
      }
      digests.add(manifest).add(image.manifest.config.digest)
      items.push(...layersOf(image).map((layer) => layerItem(parts, layer)))
    }
  }
  const { frames, ...layers } = await buildPack(items, { since, layers: parts.layers })
  const catalogue: Catalogue = { images, documents: [], signatures: [], ...layers }
  for (const digest of digests) {
    catalogue.documents.push(toBase64(await parts.content.document(digest)))
    const values = [...(await parts.signatures.read(digest))]
    if (values.length > 0) catalogue.signatures.push({ digest, values })
  }
  const encoded = await encodeMessage(catalogue)
  for (const { digest } of images) await events.emit('save', digest)
  async function* pack(): AsyncGenerator<Uint8Array, void> {
    yield encoded
    yield* frames
  }
  return pack()
}

function layerItem(parts: ImageStorage, layer: ImageLayer): PackItem {
  const { content, layers } = parts
  const { diffId } = layer
  const tarBytes = layers.tarSize(diffId)
  if (tarBytes !== undefined) {
    const identity = { kind: 'layer', digest: diffId, sizeBytes: tarBytes } as const
    return { identity, open: () => layers.open(diffId) }
  }
  const { digest } = layerSource(parts, layer)
  return {
    identity: { kind: 'blob', digest, diffId, sizeBytes: content.sizeOf(digest) ?? 0 },
    async open() {
      const file = await PlainFile.fromContent(content.pathOf(digest), content.read(digest))
      if (file.digest === digest) return file
      throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: content does not match its digest`)
    },
  }
}
