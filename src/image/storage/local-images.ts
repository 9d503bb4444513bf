/**
 * Queries over this node's images. It resolves references to digests, digests to trees, and trees
 * to the views that the API and the agent use. Its only change is to set damaged blobs aside.
 */
import { at } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import type { ContentStore } from './content-store.ts'
import { digestHex, isDigest, type Digest } from '../oci/digest.ts'
import { imageForHost, layersOf, readImageTree } from '../oci/image-tree.ts'
import type { BlobReader, ImageTree, PlatformImage } from '../oci/image-tree.ts'
import { inheritedAttributes } from './inherited-attributes.ts'
import type { LayerStore } from './layer-store.ts'
import type { Platform } from '../oci/platform.ts'
import type { ConfigDocument } from '../oci/oci-document.ts'
import type { ImageDetails, ImageHistoryEntry, ImageSummary, ReadyImage } from '../interfaces.ts'
import { canonicalTag, familiarName, tryParseReference } from '../oci/reference.ts'
import type { SignatureStore } from './signature-store.ts'
import type { Tag, TagTable } from './tag-table.ts'
import { ZERO_TIME } from '../../base/clock.ts'

/** The storage components of the image store. */
export interface ImageStorage {
  readonly content: ContentStore
  readonly layers: LayerStore
  readonly tags: TagTable
  readonly signatures: SignatureStore
  readonly host: Platform
}

/** A reference resolved on this node. */
export interface LocalImage {
  /** Digest of the index or manifest. */
  readonly digest: Digest
  /** Canonical name and its tag, when the reference was a name. */
  readonly name?: string
  readonly tag?: Tag
  /**
   * When the reference was an ID, the other indexes and manifests with that ID. An image that was
   * both loaded and pushed has two manifests, because its layers are compressed differently.
   */
  readonly aliases?: readonly Digest[]
}

const ID_PATTERN = /^(?:sha256:)?[0-9a-f]{1,64}$/

export class LocalImages {
  readonly #log: Logger
  readonly #storage: ImageStorage
  readonly #trees = new Map<Digest, ImageTree>()
  /** The images whose last walk came across a damaged blob. */
  readonly #withDamagedBlobs = new Set<Digest>()

  constructor(log: Logger, storage: ImageStorage) {
    this.#log = log
    this.#storage = storage
  }

  /** Returns the tree of an image. The result is cached. */
  async tree(digest: Digest): Promise<ImageTree> {
    const cached = this.#trees.get(digest)
    if (cached !== undefined) return cached
    const tree = await this.#readTree(digest)
    this.#trees.set(digest, tree)
    return tree
  }

  /** Like {@link tree}, but returns undefined if a document is damaged or missing. */
  async maybeTree(digest: Digest): Promise<ImageTree | undefined> {
    try {
      return await this.tree(digest)
    } catch (error) {
      if (isSwarmError(error, 'STORAGE_CORRUPT', 'NOT_FOUND')) {
        this.#log.warn({ image: digest, err: error }, 'image cannot be read')
        return undefined
      }
      throw error
    }
  }

  /** Whether damage to an index, manifest or config hides some of the layers of an image. */
  async hasDamagedDocuments(digest: Digest): Promise<boolean> {
    const tree = await this.maybeTree(digest)
    return tree === undefined || (tree.absent.length > 0 && this.#withDamagedBlobs.has(digest))
  }

  /** Checks the unpacked layers of an image, and returns whether none of them is damaged. */
  async verifyLayers(digest: Digest, signal?: AbortSignal): Promise<boolean> {
    const { content, layers } = this.#storage
    const tree = content.has(digest) ? await this.maybeTree(digest) : undefined
    const diffIds = (tree?.images ?? []).flatMap(layersOf).map(({ diffId }) => diffId)
    for (const diffId of diffIds) await layers.verify(diffId, signal)
    const isIntact = !diffIds.some((diffId) => layers.isDamaged(diffId))
    if (!isIntact) this.clearCache()
    return isIntact
  }

  /** Clears the cache. Call it after adding or deleting content. */
  clearCache(): void {
    this.#trees.clear()
  }

  /** @throws INVALID_ARGUMENT if an ID prefix matches several images */
  async lookup(reference: string): Promise<LocalImage | undefined> {
    const [found, ...others] = await this.#candidates(reference)
    if (others.length > 0) {
      throw new SwarmError('INVALID_ARGUMENT', `image "${reference}": the ID prefix is ambiguous`)
    }
    return found
  }

  /**
   * Returns the local images that these references may match, either directly or through a child
   * manifest or index.
   */
  async findMatching(references: Iterable<string>): Promise<ReadonlySet<Digest>> {
    const images = new Set<Digest>()
    for (const reference of references) {
      for (const digest of (await this.#candidates(reference)).flatMap(digestsOf)) {
        for (const root of await this.#rootsContaining(digest)) images.add(root)
      }
    }
    return images
  }

  /** Returns an image's summary, or undefined if the image is damaged. */
  async summary(digest: Digest): Promise<ImageSummary | undefined> {
    const tree = await this.maybeTree(digest)
    const image = tree === undefined ? undefined : this.primaryImage(tree)
    if (image === undefined) return undefined
    const { config } = image
    return {
      id: image.manifest.config.digest,
      digest,
      tags: this.#storage.tags.namesOf(digest).map(familiarName),
      sizeBytes: this.#layerSizes(image).reduce((sum, size) => sum + size, 0),
      createdAt: config.created ?? ZERO_TIME,
      labels: config.config?.Labels ?? {},
      platform: image.platform,
    }
  }

  /** Returns an image's full metadata, or undefined if the image is damaged. */
  async details(digest: Digest): Promise<ImageDetails | undefined> {
    const summary = await this.summary(digest)
    const image = summary && this.primaryImage(await this.tree(digest))
    if (summary === undefined || image === undefined) return undefined
    const { author, comment, config, history, rootfs } = image.config
    const { layers, tags } = this.#storage
    const tagTimes = tags.namesOf(digest).flatMap((name) => tags.tags().get(name)?.taggedAt ?? [])
    const sizes = this.#layerSizes(image)
    return {
      ...summary,
      author: author ?? '',
      comment: comment || history?.at(-1)?.comment || '',
      dockerVersion: image.config.docker_version ?? undefined,
      taggedAt: tagTimes.toSorted().at(-1),
      config: config ?? {},
      layers: rootfs.diff_ids.map((diffId, index) => ({
        diffId,
        sizeBytes: sizes[index] ?? 0,
        directory: layers.has(diffId) ? layers.filesDirectory(diffId) : undefined,
      })),
      history: buildHistory(image.config, sizes),
    }
  }

  /** The image that represents a tree: this host's, otherwise the first complete one. */
  primaryImage(tree: ImageTree): PlatformImage | undefined {
    return imageForHost(tree, this.#storage.host) ?? tree.images.find((image) => image.isComplete)
  }

  /** Builds the {@link ReadyImage}. All layers must already be unpacked. */
  toReadyImage(image: PlatformImage): ReadyImage {
    const { layers } = this.#storage
    const diffIds = distinctLayers(image)
    const directories = inheritedAttributes(
      diffIds.map((id) => ({
        directory: layers.filesDirectory(id),
        implied: layers.impliedDirectoriesOf(id),
      })),
    )
    return {
      digest: image.digest,
      id: image.manifest.config.digest,
      ...(directories.length === 0 ? {} : { directories }),
      layerDirectories: diffIds.map((diffId) => layers.filesDirectory(diffId)),
      ...(diffIds.every((diffId) => layers.isMountable(diffId)) ? {} : { isCopyOnly: true }),
      ...(isWasmArchitecture(image.platform.architecture) ? { isWasm: true } : {}),
      config: toReadyConfig(image),
    }
  }

  /** A walk fails at the blob that it looked at last. If that is damaged, it runs without it. */
  async #readTree(root: Digest): Promise<ImageTree> {
    const { content, layers } = this.#storage
    const seen = [root]
    const reader: BlobReader = {
      document: (digest) => content.document(digest),
      sizeOf(digest) {
        seen.push(digest)
        return content.sizeOf(digest) ?? layers.unpackedTarSize(digest)
      },
    }
    try {
      const tree = await readImageTree(reader, root)
      if (seen.some((digest) => content.isDamaged(digest))) this.#withDamagedBlobs.add(root)
      else this.#withDamagedBlobs.delete(root)
      return tree
    } catch (error) {
      const last = seen.at(-1) ?? root
      const isSuspect = isSwarmError(error, 'STORAGE_CORRUPT', 'INVALID_ARGUMENT')
      if (!isSuspect || !(await content.maybeSetAside(last, this.#log))) throw error
      return await this.#readTree(root)
    }
  }

  /** Returns the images that match a reference. Only an ID prefix can match more than one. */
  async #candidates(reference: string): Promise<readonly LocalImage[]> {
    const parsed = tryParseReference(reference)
    if (parsed?.digest !== undefined) {
      const { digest } = parsed
      return (await this.#rootsContaining(digest)).length === 0 ? [] : [{ digest }]
    }
    const name = parsed === undefined ? undefined : canonicalTag(parsed)
    const tag = name === undefined ? undefined : this.#storage.tags.tags().get(name)
    if (name !== undefined && tag !== undefined) return [{ digest: tag.digest, name, tag }]
    return ID_PATTERN.test(reference) ? this.#findById(reference) : []
  }

  /** Returns the images that have this digest, or contain a manifest or index with it. */
  async #rootsContaining(digest: Digest): Promise<readonly Digest[]> {
    const roots = this.#storage.tags.images()
    if (roots.has(digest)) return [digest]
    const found: Digest[] = []
    for (const root of roots) {
      const tree = await this.maybeTree(root)
      const hasManifest = tree?.images.some((image) => image.digest === digest) === true
      if (hasManifest || tree?.indexes.includes(digest) === true) found.push(root)
    }
    return found
  }

  async #findById(reference: string): Promise<readonly LocalImage[]> {
    const prefix = isDigest(reference) ? digestHex(reference) : reference.replace(/^sha256:/, '')
    const { tags } = this.#storage
    const matches: { readonly id: Digest; readonly root: Digest; readonly rank: number }[] = []
    for (const root of tags.images()) {
      const tree = await this.maybeTree(root)
      const ids = [...(tree?.images ?? []).map(({ manifest }) => manifest.config.digest), root]
      const id = ids.find((candidate) => digestHex(candidate).startsWith(prefix))
      if (id === undefined) continue
      // Prefer a manifest that runs this very image here, and then one that has a name.
      const isPrimary = tree !== undefined && this.primaryImage(tree)?.manifest.config.digest === id
      matches.push({
        id,
        root,
        rank: (isPrimary ? 0 : 2) + (tags.namesOf(root).length > 0 ? 0 : 1),
      })
    }
    const ranked = matches.toSorted((a, b) => a.rank - b.rank || a.root.localeCompare(b.root))
    return [...Map.groupBy(ranked, ({ id }) => id).values()].map((group) => ({
      digest: at(group, 0).root,
      aliases: group.slice(1).map(({ root }) => root),
    }))
  }

  #layerSizes({ manifest, config }: PlatformImage): readonly number[] {
    return config.rootfs.diff_ids.map(
      (diffId, index) => this.#storage.layers.sizeOf(diffId) ?? manifest.layers[index]?.size ?? 0,
    )
  }
}

/** Returns every index and manifest that a reference matched. */
export function digestsOf({ digest, aliases = [] }: LocalImage): readonly Digest[] {
  return [digest, ...aliases]
}

/** Builds the history, newest first. If it does not match the layers, each layer becomes a step. */
function buildHistory(config: ConfigDocument, sizes: readonly number[]): ImageHistoryEntry[] {
  const recorded = config.history ?? []
  const matchesLayers = recorded.filter((step) => step.empty_layer !== true).length === sizes.length
  const steps = matchesLayers ? recorded : sizes.map(() => ({}) as const)
  let layer = 0
  return steps
    .map((step: (typeof recorded)[number]) => ({
      createdAt: step.created ?? config.created ?? ZERO_TIME,
      createdBy: step.created_by ?? '',
      comment: step.comment ?? '',
      sizeBytes: step.empty_layer === true ? 0 : (sizes[layer++] ?? 0),
    }))
    .toReversed()
}

/**
 * Returns the layers, lowest first, without duplicates, which overlayfs rejects. The topmost
 * occurrence is kept, since it contains everything that the lower one does.
 */
function distinctLayers(image: PlatformImage): Digest[] {
  const diffIds = image.config.rootfs.diff_ids
  return diffIds.filter((diffId, index) => diffIds.lastIndexOf(diffId) === index)
}

function toReadyConfig(image: PlatformImage): ReadyImage['config'] {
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
