/**
 * What this node knows about its own images: references to digests, digests to trees, trees to what
 * the API and the agent want to read. Reads only; `image-store.ts` changes things.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { ContentStore } from './content-store.ts'
import { digestHex, isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { imageForHost, readImageTree } from '../oci/image-tree.ts'
import { inheritedAttributes } from './inherited-attributes.ts'
import type { ImageTree, PlatformImage } from '../oci/image-tree.ts'
import type { LayerStore } from './layer-store.ts'
import type { Platform } from '../oci/platform.ts'
import type { ConfigDocument } from '../oci/oci-document.ts'
import type { ImageDetails, ImageStep, ImageSummary, ReadyImage } from '../ports.ts'
import { canonicalTag, familiar, maybeReference } from '../oci/reference.ts'
import type { Tag, TagTable } from './tag-table.ts'

/** The parts that hold images. */
export interface ImageParts {
  readonly content: ContentStore
  readonly layers: LayerStore
  readonly tags: TagTable
  readonly host: Platform
}

/** What a reference means here. */
export interface LocalImage {
  /** Index or manifest. */
  readonly digest: Digest
  /** Canonical name and its tag, when the reference was a name. */
  readonly name?: string
  readonly tag?: Tag
}

/** Shown where a config names no date, as Docker does. */
const NO_DATE = '0001-01-01T00:00:00Z'
const ID_FORM = /^(?:sha256:)?[0-9a-f]{1,64}$/

/** Lookups over one node's images. */
export class LocalImages {
  readonly #log: Logger
  readonly #parts: ImageParts
  readonly #trees = new Map<Digest, ImageTree>()

  constructor(log: Logger, parts: ImageParts) {
    this.#log = log
    this.#parts = parts
  }

  /** The tree below an image's digest; read once, then remembered. */
  async tree(digest: Digest): Promise<ImageTree> {
    const known = this.#trees.get(digest)
    if (known !== undefined) return known
    const tree = await readImageTree(this.#parts.content, digest)
    this.#trees.set(digest, tree)
    return tree
  }

  /** As {@link tree}; undefined when a document on the way is damaged or gone. */
  async maybeTree(digest: Digest): Promise<ImageTree | undefined> {
    try {
      return await this.tree(digest)
    } catch (error) {
      if (isSwarmError(error, 'STORAGE_CORRUPT') || isSwarmError(error, 'NOT_FOUND')) {
        this.#log.warn({ image: digest, err: error }, 'image cannot be read')
        return undefined
      }
      throw error
    }
  }

  /** To be called when content came or went. */
  forget(): void {
    this.#trees.clear()
  }

  /** @throws INVALID_ARGUMENT when an id prefix fits several images */
  async lookup(reference: string): Promise<LocalImage | undefined> {
    const [found, ...others] = await this.#candidates(reference)
    if (others.length > 0) {
      throw new SwarmError('INVALID_ARGUMENT', `image "${reference}": the id prefix is ambiguous`)
    }
    return found
  }

  /** The images of this node that these references may lead to, wholly or to a part of them. */
  async meant(references: Iterable<string>): Promise<ReadonlySet<Digest>> {
    const images = new Set<Digest>()
    for (const reference of references) {
      for (const found of await this.#candidates(reference)) {
        for (const root of await this.#around(found.digest)) images.add(root)
      }
    }
    return images
  }

  /** One line of a listing; undefined for an image that is damaged. */
  async summary(digest: Digest): Promise<ImageSummary | undefined> {
    const tree = await this.maybeTree(digest)
    const image = tree === undefined ? undefined : this.shown(tree)
    if (image === undefined) return undefined
    const { config } = image
    return {
      id: image.manifest.config.digest,
      digest,
      tags: this.#parts.tags.namesOf(digest).map(familiar),
      sizeBytes: this.#layerSizes(image).reduce((sum, size) => sum + size, 0),
      createdAt: config.created ?? NO_DATE,
      labels: config.config?.Labels ?? {},
      platform: image.platform,
    }
  }

  /** All that an image says of itself; undefined when it is damaged. */
  async details(digest: Digest): Promise<ImageDetails | undefined> {
    const summary = await this.summary(digest)
    const image = summary && this.shown(await this.tree(digest))
    if (summary === undefined || image === undefined) return undefined
    const { author, comment, config, history, rootfs } = image.config
    const sizes = this.#layerSizes(image)
    return {
      ...summary,
      author: author ?? '',
      comment: comment || history?.at(-1)?.comment || '',
      config: config ?? {},
      layers: rootfs.diff_ids.map((diffId, index) => ({ diffId, sizeBytes: sizes[index] ?? 0 })),
      history: historyOf(image.config, sizes),
    }
  }

  /** The image that represents a tree: this host's, otherwise the first complete one. */
  shown(tree: ImageTree): PlatformImage | undefined {
    return imageForHost(tree, this.#parts.host) ?? tree.images.find((image) => image.isComplete)
  }

  /** What the container needs. All layers must be unpacked. */
  ready(image: PlatformImage): ReadyImage {
    const { layers } = this.#parts
    const diffIds = distinctLayers(image)
    const directories = inheritedAttributes(
      diffIds.map((id) => ({ directory: layers.filesOf(id), implied: layers.impliedIn(id) })),
    )
    return {
      digest: image.digest,
      ...(directories.length === 0 ? {} : { directories }),
      layerDirectories: diffIds.map((diffId) => layers.filesOf(diffId)),
      ...(diffIds.every((diffId) => layers.isMountable(diffId)) ? {} : { isCopyOnly: true }),
      config: readyConfig(image),
    }
  }

  /** What a reference can mean here: several images only when it is the prefix of their ids. */
  async #candidates(reference: string): Promise<readonly LocalImage[]> {
    const parsed = maybeReference(reference)
    if (parsed?.digest !== undefined) {
      const { digest } = parsed
      return (await this.#around(digest)).length === 0 ? [] : [{ digest }]
    }
    const name = parsed === undefined ? undefined : canonicalTag(parsed)
    const tag = name === undefined ? undefined : this.#parts.tags.tags().get(name)
    if (name !== undefined && tag !== undefined) return [{ digest: tag.digest, name, tag }]
    return ID_FORM.test(reference) ? this.#byId(reference) : []
  }

  /** Images that are this digest or have it as their manifest or index. */
  async #around(digest: Digest): Promise<readonly Digest[]> {
    const roots = this.#parts.tags.images()
    if (roots.has(digest)) return [digest]
    const found: Digest[] = []
    for (const root of roots) {
      const tree = await this.maybeTree(root)
      const isBelow = tree?.images.some((image) => image.digest === digest) === true
      if (isBelow || tree?.indexes.includes(digest) === true) found.push(root)
    }
    return found
  }

  async #byId(reference: string): Promise<readonly LocalImage[]> {
    const prefix = isDigest(reference) ? digestHex(reference) : reference.replace(/^sha256:/, '')
    const found: LocalImage[] = []
    for (const root of this.#parts.tags.images()) {
      const images = (await this.maybeTree(root))?.images ?? []
      const ids = [root, ...images.map(({ manifest }) => manifest.config.digest)]
      if (ids.some((id) => digestHex(id).startsWith(prefix))) found.push({ digest: root })
    }
    return found
  }

  #layerSizes({ manifest, config }: PlatformImage): readonly number[] {
    return config.rootfs.diff_ids.map(
      (diffId, index) => this.#parts.layers.sizeOf(diffId) ?? manifest.layers[index]?.size ?? 0,
    )
  }
}

/** Newest first. A history that does not fit the layers says nothing: then each is a step. */
function historyOf(config: ConfigDocument, sizes: readonly number[]): ImageStep[] {
  const written = config.history ?? []
  const isFitting = written.filter((step) => step.empty_layer !== true).length === sizes.length
  const steps = isFitting ? written : sizes.map(() => ({}) as const)
  let layer = 0
  return steps
    .map((step: (typeof written)[number]) => ({
      createdAt: step.created ?? config.created ?? NO_DATE,
      createdBy: step.created_by ?? '',
      comment: step.comment ?? '',
      sizeBytes: step.empty_layer === true ? 0 : (sizes[layer++] ?? 0),
    }))
    .toReversed()
}

/**
 * Layers lowest first, each once: overlayfs refuses a directory twice. Of equal layers the topmost
 * counts: it holds all that the lower one does.
 */
function distinctLayers(image: PlatformImage): Digest[] {
  const diffIds = image.config.rootfs.diff_ids
  return diffIds.filter((diffId, index) => diffIds.lastIndexOf(diffId) === index)
}

function readyConfig(image: PlatformImage): ReadyImage['config'] {
  const config = image.config.config ?? {}
  return {
    entrypoint: config.Entrypoint ?? [],
    command: config.Cmd ?? [],
    env: config.Env ?? [],
    workingDirectory: config.WorkingDir ?? '',
    user: config.User ?? '',
    ...(config.StopSignal && { stopSignal: config.StopSignal }),
    labels: config.Labels ?? {},
    volumes: Object.keys(config.Volumes ?? {}),
    exposedPorts: Object.keys(config.ExposedPorts ?? {}),
    ...(config.Healthcheck && { healthcheck: config.Healthcheck }),
    ...(config.Shell && config.Shell.length > 0 && { shell: config.Shell }),
  }
}
