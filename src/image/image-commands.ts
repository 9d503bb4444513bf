/**
 * Image commands other than load and pull. Each command operates on this node's images; the image
 * store supplies the callbacks that assign and publish names.
 */
import type { Requester } from '../identity/requester.ts'
import { at } from '../base/assert.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { writeArchive, type SavedImage } from './archives/archive-writer.ts'
import type { ReadWriteLock } from '../base/read-write-lock.ts'
import type { Digest } from './oci/digest.ts'
import { importFiles, type ImageMetadata } from './archives/image-import.ts'
import { nameImages, type LoadOptions } from './archives/image-loader.ts'
import { planRemoval } from './gc/image-removal.ts'
import { noMatchingPlatform, unreadableTree, type PlatformImage } from './oci/image-tree.ts'
import { digestsOf, type ImageStorage, type LocalImages } from './storage/local-images.ts'
import type { NameLookup } from './name-lookup.ts'
import { parsePlatform, formatPlatform } from './oci/platform.ts'
import type { ImageCommands, ImageDetails, Images, ImageCost, PrunedImages } from './interfaces.ts'
import type { SwarmNames } from './swarm-interfaces.ts'
import type { ImageEvents } from './image-events.ts'
import type { PeerTransfer } from './peers/peer-transfer.ts'
import { canonicalTag, familiarName, tryParseReference, parseReference } from './oci/reference.ts'
import type { Retention } from './gc/retention.ts'
import type { ClockAndLog } from '../base/components.ts'

/** The image store's components and callbacks that the commands depend on. */
export interface CommandComponents extends ClockAndLog {
  readonly events: ImageEvents
  readonly names: SwarmNames
  readonly lookup: NameLookup
  readonly retention: Retention
  readonly parts: ImageStorage
  readonly local: LocalImages
  readonly lock: ReadWriteLock
  /**
   * Returns the callbacks that are needed to assign names to images.
   * @throws SHUTTING_DOWN
   */
  readonly naming: () => LoadOptions
  /** Reports newly assigned names as events and to the swarm. Returns warnings for the user. */
  readonly publish: (
    named: ReadonlyMap<string, Digest>,
    requester: Requester | undefined,
  ) => Promise<readonly string[]>
  /**
   * Queries other nodes to estimate how many bytes a transfer of the given layers would take.
   * Undefined if the store has no peers.
   */
  readonly costs: PeerTransfer['estimateCosts'] | undefined
  /** Deletes unreferenced content. */
  readonly collect: () => Promise<unknown>
}

type StoredImage = ImageDetails & { readonly digest: Digest }

export class LocalImageCommands implements ImageCommands {
  readonly #components: CommandComponents

  constructor(components: CommandComponents) {
    this.#components = components
  }

  /** Shared with `BuildImages`, which is loaded only when a build starts. */
  get components(): CommandComponents {
    return this.#components
  }

  async inspect(reference: string): Promise<ImageDetails | undefined> {
    const { local } = this.#components
    const found = await local.lookup(reference)
    const details = found && (await local.details(found.digest))
    if (details === undefined || !found?.aliases?.length) return details
    const aliases = await Promise.all(found.aliases.map((digest) => local.summary(digest)))
    return { ...details, aliases: aliases.filter((alias) => alias !== undefined) }
  }

  async save(
    references: readonly string[],
    { platform }: { readonly platform?: string | undefined } = {},
  ): Promise<AsyncIterable<Uint8Array>> {
    const { parts, local, retention } = this.#components
    const requested = platform === undefined ? undefined : parsePlatform(platform)
    const images: SavedImage[] = []
    for (const [digest, names] of await this.#resolveNames(references)) {
      retention.onUse(digest)
      const tree = await local.tree(digest)
      const isRequested = ({ isComplete, platform: candidate }: PlatformImage): boolean =>
        isComplete &&
        requested !== undefined &&
        formatPlatform(candidate) === formatPlatform(requested)
      const image =
        requested === undefined ? local.primaryImage(tree) : tree.images.find(isRequested)
      const subject = `image ${names[0] ?? digest}`
      if (image === undefined) throw noMatchingPlatform(subject, requested ?? parts.host)
      const savedTree = requested === undefined ? tree : await local.tree(image.digest)
      const isSigned = savedTree.digest !== digest && parts.signatures.has(digest)
      images.push({ tree: savedTree, image, names, ...(isSigned && { signedIndex: tree }) })
    }
    for (const { tree } of images) await this.#components.events.emit('save', tree.digest)
    return writeArchive(parts, images)
  }

  async import(
    tar: AsyncIterable<Uint8Array>,
    {
      name,
      message,
      changes = [],
      platform,
      signal,
      requester,
    }: Parameters<ImageCommands['import']>[1],
  ): Promise<{ readonly id: string; readonly notes: readonly string[] }> {
    const { host } = this.#components.parts
    const metadata = {
      changes,
      comment: message ?? '',
      platform: platform === undefined ? host : parsePlatform(platform),
    }
    const created = await this.#create(tar, { name, signal, requester }, () =>
      Promise.resolve(metadata),
    )
    await this.#components.events.emit('import', created.id)
    return created
  }

  async commit(
    tar: AsyncIterable<Uint8Array>,
    options: Parameters<ImageCommands['commit']>[1],
  ): ReturnType<ImageCommands['commit']> {
    const { local } = this.#components
    const { settings, changes, message: comment, author } = options
    return await this.#create(tar, options, async () => {
      const found = await local.lookup(options.base)
      const base = found && local.primaryImage(await local.tree(found.digest))
      if (base === undefined) throw noSuchImage(options.base)
      return { base, platform: base.platform, settings, changes, comment, author }
    })
  }

  /** Creates and names an image. `describe` runs while garbage collection is held off. */
  async #create(
    tar: AsyncIterable<Uint8Array>,
    options: {
      readonly name: string | undefined
      readonly signal: AbortSignal | undefined
      readonly requester: Requester | undefined
    },
    describe: () => Promise<ImageMetadata>,
  ): ReturnType<ImageCommands['import']> {
    const { clock, log, events, parts, local, lock, naming, publish, collect } = this.#components
    const { name, signal, requester } = options
    const namingOptions = {
      ...naming(),
      name: name === undefined ? undefined : parseNewName(name),
      createdAt: new Date(clock.wallMs()).toISOString(),
      ...(signal && { signal }),
    }
    try {
      const { id, named } = await lock.shared(async () => {
        const metadata = await describe()
        const image = await importFiles(parts, local, tar, { ...namingOptions, ...metadata })
        // Docker reports `create` for a commit, but not for an import.
        if (metadata.base !== undefined) await events.emit('create', image.id)
        return image
      })
      log.info({ id, name: namingOptions.name }, 'image created')
      return { id, notes: await publish(named, requester) }
    } catch (error) {
      await collect()
      throw error
    }
  }

  async tag(reference: string, name: string, requester?: Requester): Promise<readonly string[]> {
    const { parts, local, lock, naming, publish } = this.#components
    const tag = parseNewName(name)
    const namingOptions = naming()
    const { named } = await lock.shared(async () => {
      const found = await local.lookup(reference)
      if (found === undefined) throw noSuchImage(reference)
      namingOptions.onUse(found.digest)
      const image = { tree: await local.tree(found.digest), tags: [tag] }
      return await nameImages(parts, local, [image], namingOptions)
    })
    return await publish(named, requester)
  }

  async costs(
    reference: string,
    options: Parameters<ImageCommands['costs']>[1],
  ): Promise<readonly ImageCost[]> {
    const { parts, local, costs } = this.#components
    const found = await local.lookup(reference)
    const image = found && local.primaryImage(await local.tree(found.digest))
    if (image === undefined) throw noSuchImage(reference)
    const missing = image.config.rootfs.diff_ids.find((diffId) => !parts.layers.isIndexed(diffId))
    if (missing !== undefined || costs === undefined) {
      const reason = `layer ${missing ?? ''} is stored in a form that can only be transferred whole`
      throw new SwarmError('FAILED_PRECONDITION', `image "${reference}": ${reason}`)
    }
    return await costs(new Set(image.config.rootfs.diff_ids), options)
  }

  async requiredIds(): Promise<ReadonlySet<string> | undefined> {
    const { local, retention } = this.#components
    const required = await retention.requiredImages()
    const images = await Promise.all([...(required ?? [])].map((digest) => local.summary(digest)))
    return required && new Set(images.flatMap((image) => image?.id ?? []))
  }

  async prune(options: Parameters<ImageCommands['prune']>[0]): Promise<PrunedImages> {
    const { local, lookup, retention, collect } = this.#components
    const needed = options.isInSwarm ? await retention.requiredImages() : new Set<Digest>()
    if (needed === undefined) {
      const reason = 'the swarm is locked or has no leader; check it with `skein status`'
      throw new SwarmError(
        'UNAVAILABLE',
        `images: cannot determine which images services need: ${reason}`,
      )
    }
    const pruned = await options.withImagesInUse(async (references) => {
      const inUse = await local.findMatching(lookup.withDigests(references))
      return await this.#removeWhere(
        (image) =>
          !needed.has(image.digest) &&
          !inUse.has(image.digest) &&
          !retention.awaitsDeployment(image.digest) &&
          (options.isAll || image.tags.length === 0) &&
          options.matchesFilters(image),
      )
    })
    if (pruned.deleted.length === 0) return pruned
    await collect()
    await this.#unpublish(pruned.untagged, options.requester)
    return { ...pruned, untagged: pruned.untagged.map(familiarName) }
  }

  /**
   * Removes images and their names from the table. The freed space is that of the layers that no
   * other image uses, which is how `system df` counts it.
   */
  async #removeWhere(isRemoved: (image: StoredImage) => boolean): Promise<PrunedImages> {
    const { parts, local, retention, events } = this.#components
    const all: StoredImage[] = []
    for (const digest of parts.tags.images()) {
      const image = await local.details(digest)
      if (image !== undefined) all.push({ ...image, digest })
    }
    const removed = all.filter(isRemoved)
    const kept = all.filter((image) => !removed.includes(image))
    const names = new Map(removed.map(({ digest }) => [digest, parts.tags.namesOf(digest)]))
    const untagged = [...names.values()].flat()
    if (removed.length > 0) {
      await parts.tags.write(() => ({ removeTags: untagged, removeImages: [...names.keys()] }))
      await events.emitRemovals(names)
    }
    for (const { digest } of removed) retention.onRemoval(await local.tree(digest))
    const freedBytes = totalLayerBytes(all) - totalLayerBytes(kept)
    return { untagged, deleted: removed.map(({ id }) => id), freedBytes }
  }

  async remove(
    reference: string,
    options: Parameters<Images['remove']>[1] = {},
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }> {
    const { parts, local, lookup, retention, collect } = this.#components
    const found = await local.lookup(reference)
    if (found === undefined) return await this.#removeStaleName(reference, options.requester)
    const digests = digestsOf(found)
    const trees = await Promise.all(
      digests.map(async (digest) => (await local.maybeTree(digest)) ?? unreadableTree(digest)),
    )
    const { force = false, inUse = [] } = options
    const used = await local.findMatching(lookup.withDigests(inUse))
    const isInUse = digests.some((digest) => used.has(digest))
    const plan = planRemoval({ reference, found, tags: parts.tags, force, isInUse })
    await parts.tags.write(() => ({
      removeTags: plan.names,
      ...(plan.deletesImage && { removeImages: digests }),
    }))
    await this.#components.events.emitRemoval(found.digest, plan)
    const deleted = plan.deletesImage
      ? [local.primaryImage(at(trees, 0))?.manifest.config.digest]
      : []
    if (plan.deletesImage) {
      for (const tree of trees) retention.onRemoval(tree)
      await collect()
    }
    await this.#unpublish(plan.names, options.requester)
    return {
      untagged: plan.names.map(familiarName),
      deleted: deleted.filter((id) => id !== undefined),
    }
  }

  /**
   * Resolves references to images and their names. A repository name without a tag selects every
   * tag in that repository. An ID or a digest selects the image but none of its names.
   * @throws NOT_FOUND
   */
  async #resolveNames(
    references: readonly string[],
  ): Promise<ReadonlyMap<Digest, readonly string[]>> {
    const { parts, local } = this.#components
    const images = new Map<Digest, string[]>()
    const add = (digest: Digest, name?: string): void => {
      const names = images.get(digest) ?? []
      images.set(digest, name === undefined || names.includes(name) ? names : [...names, name])
    }
    for (const reference of references) {
      const parsed = tryParseReference(reference)
      const isRepositoryOnly = parsed?.tag === undefined && parsed?.digest === undefined
      const tags = [...parts.tags.tags()].filter(
        ([name]) => isRepositoryOnly && name.slice(0, name.lastIndexOf(':')) === parsed?.name,
      )
      for (const [name, { digest }] of tags) add(digest, name)
      if (tags.length > 0) continue
      const found = await local.lookup(reference)
      if (found === undefined) throw noSuchImage(reference)
      add(found.digest, found.name)
    }
    return images
  }

  /**
   * Removes a swarm-wide name that a former manager left behind.
   * @throws NOT_FOUND
   */
  async #removeStaleName(
    reference: string,
    requester: Requester | undefined,
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }> {
    const parsed = tryParseReference(reference)
    const name = parsed?.digest === undefined ? parsed && canonicalTag(parsed) : undefined
    if (name !== undefined && (await this.#components.names.clear([name], requester))) {
      return { untagged: [familiarName(name)], deleted: [] }
    }
    throw noSuchImage(reference)
  }

  /** Notifies the swarm that names were removed on this node. */
  async #unpublish(names: readonly string[], requester: Requester | undefined): Promise<void> {
    try {
      await this.#components.names.publish(requester)
      await this.#components.names.clear(names, requester)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.warn(
        { names, err: error },
        'failed to unpublish the names of removed images',
      )
    }
  }
}

/**
 * Returns the canonical form of a name that is about to be assigned.
 * @throws INVALID_ARGUMENT
 */
export function parseNewName(name: string): string {
  const parsed = parseReference(name)
  if (parsed.digest === undefined) return canonicalTag(parsed)
  throw new SwarmError('INVALID_ARGUMENT', `image "${name}": a tag must not include a digest`)
}

/** Adds up the sizes of the images' layers, counting each layer once. */
function totalLayerBytes(images: readonly ImageDetails[]): number {
  const layers = images.flatMap((image) => image.layers)
  const sizes = new Map(layers.map(({ diffId, sizeBytes }) => [diffId, sizeBytes]))
  return sizes.values().reduce((sum, size) => sum + size, 0)
}

function noSuchImage(reference: string): SwarmError {
  return new SwarmError('NOT_FOUND', `No such image: ${reference}`)
}
