/** Gets the images that a Dockerfile names through the image store, and copies them to Buildah. */
import { createWriteStream } from 'node:fs'
import { mkdir, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { BuildImages, PlainImage } from './build-images.ts'
import type { ImageStore } from '../../image/image-store.ts'
import { digestHex, sha256 } from '../../image/oci/digest.ts'
import { toDescriptor, type Descriptor } from '../../image/oci/oci-document.ts'
import { formatPlatform, type Platform } from '../../image/oci/platform.ts'
import { parseReference, tryParseReference } from '../../image/oci/reference.ts'
import { PeerDeniedError } from '../../image/peers/peer-denied-error.ts'
import type { ImageSettings, RegistryCredentials } from '../../image/interfaces.ts'
import { parseServerAddress, splitName } from '../../image/registry/endpoints.ts'
import type { Buildah } from './buildah/buildah.ts'
import { configForBuildah, imageSettings } from './image-config.ts'
import type { BuildRequest } from './interfaces.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** The format in which Buildah builds. */
const DOCKER_TYPES = {
  manifest: 'application/vnd.docker.distribution.manifest.v2+json',
  config: 'application/vnd.docker.container.image.v1+json',
  layer: 'application/vnd.docker.image.rootfs.diff.tar',
} as const

/** The images come from Skein's own store, so the host's signature policy does not apply. */
const SIGNATURE_POLICY = { default: [{ type: 'insecureAcceptAnything' }] }

export interface ImageSources {
  readonly store: Pick<ImageStore, 'obtain' | 'pull' | 'pullPolicy'>
  readonly images: BuildImages
}

export interface BaseImage extends PlainImage {
  /** The image's ID in Buildah's storage. */
  readonly id: string
  /** The name that the Dockerfile uses. */
  readonly reference: string
  readonly settings: ImageSettings
}

/** The base images of one build. Each name is resolved once for each platform. */
export class BaseImages {
  readonly #sources: ImageSources
  readonly #request: BuildRequest
  readonly #known = new Map<string, BaseImage>()

  constructor(sources: ImageSources, request: BuildRequest) {
    this.#sources = sources
    this.#request = request
  }

  /** `field` says where the name is used. @throws PERMISSION_DENIED, the image store's errors */
  async get(reference: string, platform: Platform, field: string): Promise<BaseImage> {
    const image = this.find(reference, platform) ?? (await this.#obtain(reference, platform, field))
    this.#known.set(keyOf(reference, platform), image)
    return image
  }

  /** Returns an image that `get` has already obtained. */
  find(reference: string, platform: Platform): BaseImage | undefined {
    return this.#known.get(keyOf(reference, platform))
  }

  async #obtain(reference: string, platform: Platform, field: string): Promise<BaseImage> {
    const { store, images } = this.#sources
    const { signal, pulls, gate } = this.#request
    warn(this.#request, gate?.admitName({ field, reference }))
    const credentials = credentialsFor(reference, this.#request.credentials)
    const options = { signal, credentials, platform: formatPlatform(platform) }
    if (pulls) await this.#refresh(reference, options)
    const digest = await store.obtain(reference, options).catch((error: unknown) => {
      if (!(error instanceof PeerDeniedError)) throw error
      const advice = 'build on a manager, or load or pull the image on this node'
      throw new SwarmError(error.code, `${errorText(error)}; ${advice}`, { cause: error })
    })
    warn(this.#request, await gate?.admitImage({ field, reference, digest, credentials }))
    const image = await images.open(digest, platform)
    const config = configForBuildah(image.config)
    const settings = imageSettings(image.config)
    return { ...image, config, settings, reference, id: digestHex(sha256(config)) }
  }

  /** Pulls the image again, unless the swarm does not take this name from a registry. */
  async #refresh(reference: string, options: Parameters<ImageStore['obtain']>[1]): Promise<void> {
    const { store } = this.#sources
    const { requester, onPull } = this.#request
    if (parseReference(reference).digest !== undefined) return
    const { sources, reason = 'it is not in a registry' } = store.pullPolicy.decide(
      reference,
      'hub',
    )
    const warnings =
      sources === 'all'
        ? await store.pull(reference, { ...options, requester, onStep: onPull })
        : [`${reference} is not pulled: ${reason}`]
    warn(this.#request, warnings)
  }
}

export function warn({ onOutput }: BuildRequest, warnings: readonly string[] = []): void {
  for (const warning of warnings) onOutput(`[Warning] ${warning}\n`)
}

/** Adds an image to Buildah's storage, by way of the temporary `directory`. */
export async function copyToBuildah(
  buildah: Buildah,
  image: BaseImage,
  { directory, signal }: { readonly directory: string; readonly signal: AbortSignal },
): Promise<void> {
  // A build that has filled the disk runs again in the same directory.
  await removeTree(directory)
  await mkdir(directory)
  const layers: Descriptor[] = []
  for (const { diffId, read } of image.layers) {
    const path = join(directory, digestHex(diffId))
    await pipeline(read(), createWriteStream(path), { signal })
    layers.push(
      toDescriptor(DOCKER_TYPES.layer, { digest: diffId, sizeBytes: (await stat(path)).size }),
    )
  }
  const blob = { digest: sha256(image.config), sizeBytes: image.config.length }
  const config = toDescriptor(DOCKER_TYPES.config, blob)
  const manifest = { schemaVersion: 2, mediaType: DOCKER_TYPES.manifest, config, layers }
  const policy = join(directory, 'policy.json')
  await writeFile(join(directory, image.id), image.config)
  await writeFile(join(directory, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(policy, JSON.stringify(SIGNATURE_POLICY))
  await buildah.run(['pull', '--quiet', `--signature-policy=${policy}`, `dir:${directory}`], {
    signal,
  })
  await removeTree(directory)
}

function keyOf(reference: string, platform: Platform): string {
  return `${reference} ${formatPlatform(platform)}`
}

function hostOf(address: string): string | undefined {
  return parseServerAddress(address)?.host.replace(/:443$/, '')
}

function credentialsFor(
  reference: string,
  all: BuildRequest['credentials'],
): RegistryCredentials | undefined {
  const name = tryParseReference(reference)?.name
  if (name === undefined) return undefined
  const host = hostOf(splitName(name).host)
  const [serverAddress, credentials] = [...all].find(([address]) => hostOf(address) === host) ?? []
  return serverAddress === undefined ? undefined : credentials && { ...credentials, serverAddress }
}
