/** Implements `pull`, which adds a registry image to this node as if it had been loaded here. */
import type { Clock } from '../../base/clock.ts'
import type { Digest } from '../oci/digest.ts'
import { fetchImage } from '../image-fetch.ts'
import { nameImages, unpackImage, type LoadOptions } from '../archives/image-loader.ts'
import { selectImage, noMatchingPlatform } from '../oci/image-tree.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'
import type { Platform } from '../oci/platform.ts'
import { DEFAULT_TAG, canonicalTag, familiarName, parseReference } from '../oci/reference.ts'
import { LayerProgress } from './progress.ts'
import type { ProgressHandler } from '../interfaces.ts'
import type { RemoteImage } from './registries.ts'
import { RegistrySource } from './registry-source.ts'
import type { SignatureFinder } from '../signatures/signature-finder.ts'
import { splitName } from './endpoints.ts'

interface PullComponents {
  readonly clock: Clock
  readonly parts: ImageStorage
  readonly local: LocalImages
  readonly signatures: Pick<SignatureFinder, 'pull'>
}

interface PullImageOptions extends LoadOptions {
  readonly signal: AbortSignal
  readonly onStep: ProgressHandler
  /** Defaults to this host's platform. */
  readonly platform?: Platform | undefined
}

/**
 * Pulls an image and its signatures, and tags it. Returns the assigned names. A pull by digest
 * assigns none.
 * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
 */
export async function pullImage(
  { clock, parts, local, signatures }: PullComponents,
  reference: string,
  { manifest, repository }: RemoteImage,
  options: PullImageOptions,
): Promise<ReadonlyMap<string, Digest>> {
  const { signal, onStep, platform: host = parts.host } = options
  const { content, tags } = parts
  const { digest } = manifest
  const parsed = parseReference(reference)
  const names = parsed.digest === undefined ? [canonicalTag(parsed)] : []
  const isKnown = tags.images().has(digest)
  const hasName = names.every((name) => tags.tags().get(name)?.digest === digest)
  const subject = `image "${reference}"`
  const { path } = splitName(parsed.name)
  onStep({ status: `Pulling from ${path}`, id: parsed.digest ?? parsed.tag ?? DEFAULT_TAG })

  if (!content.has(digest)) await content.add(manifest.bytes)
  const downloaded = new Set<string | undefined>()
  const onLayerStep: ProgressHandler = (step) => {
    if (step.status === 'Download complete') downloaded.add(step.id)
    onStep(step)
  }
  const source = new RegistrySource({ clock, content, repository, onStep: onLayerStep })
  await fetchImage({ source, content, host, subject, signal }, digest)
  local.clearCache()
  const tree = await local.tree(digest)
  const image = selectImage(tree, host)
  if (image === undefined) throw noMatchingPlatform(subject, host)
  const onUnpacked = (layer: Digest): void => {
    const progress = new LayerProgress(clock, onStep, layer)
    if (downloaded.has(progress.id)) progress.report('Pull complete')
  }
  await unpackImage(parts, image, { signal, onUnpacked })
  // Signatures come first, so that an interrupted pull leaves no image without them.
  for (const status of await signatures.pull(repository, digest, signal)) onStep({ status })
  options.onUse(digest)
  await nameImages(parts, local, [{ tree, tags: names }], { ...options, source: 'registry' })

  onStep({ status: `Digest: ${digest}` })
  const displayName = parsed.digest === undefined ? names.map(familiarName).join() : reference
  const isNew = !isKnown || !hasName || downloaded.size > 0
  const outcome = isNew ? 'Downloaded newer image' : 'Image is up to date'
  onStep({ status: `Status: ${outcome} for ${displayName}` })
  return new Map(names.map((name) => [name, digest]))
}
