/** `pull`: an image of a registry becomes one of this node, as if it had been loaded here. */
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import { fetchImage } from '../image-fetch.ts'
import { nameImages, unpackImage } from '../archives/image-loader.ts'
import type { LoadOptions } from '../archives/image-loader.ts'
import { selectImage, noPlatform } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'
import type { Platform } from '../oci/platform.ts'
import { DEFAULT_TAG, canonicalTag, familiar, parseReference } from '../oci/reference.ts'
import { LayerSteps } from './progress.ts'
import type { OnStep } from '../ports.ts'
import type { RemoteImage } from './registries.ts'
import { RegistrySource } from './registry-source.ts'
import { splitName } from './endpoints.ts'

/** Where a pulled image goes. */
interface PullParts {
  readonly clock: Clock
  readonly log: Logger
  readonly parts: ImageParts
  readonly local: LocalImages
}

/** How an image is pulled. */
interface PullImageOptions extends LoadOptions {
  readonly signal: AbortSignal
  readonly onStep: OnStep
  /** Default: this host's. */
  readonly platform?: Platform | undefined
}

/**
 * Brings an image and gives it its name. Returns the names that it got, none for a digest.
 * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
 */
export async function pullImage(
  { clock, log, parts, local }: PullParts,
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
  const fresh = new Set<string | undefined>()
  const onLayerStep: OnStep = (step) => {
    if (step.status === 'Download complete') fresh.add(step.id)
    onStep(step)
  }
  const source = new RegistrySource({ clock, log, content, repository, onStep: onLayerStep })
  await fetchImage({ source, content, host, subject, signal }, digest)
  local.forget()
  const tree = await local.tree(digest)
  const image = selectImage(tree, host)
  if (image === undefined) throw noPlatform(subject, host)
  const onUnpacked = (layer: Digest): void => {
    const steps = new LayerSteps(clock, onStep, layer)
    if (fresh.has(steps.id)) steps.say('Pull complete')
  }
  await unpackImage(parts, image, { signal, onUnpacked })
  options.onUse(digest)
  await nameImages(parts, local, [{ tree, tags: names }], options)

  onStep({ status: `Digest: ${digest}` })
  const shown = parsed.digest === undefined ? names.map(familiar).join() : reference
  const isNew = !isKnown || !hasName || fresh.size > 0
  const what = isNew ? 'Downloaded newer image' : 'Image is up to date'
  onStep({ status: `Status: ${what} for ${shown}` })
  return new Map(names.map((name) => [name, digest]))
}
