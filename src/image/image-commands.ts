/**
 * What people do with the images of a node beside loading and pulling them. Each command
 * works on what is here; the store that makes this object says how names are given and told.
 */
import type { Requester } from '../identity/requester.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { writeArchive } from './archives/archive-writer.ts'
import type { SavedImage } from './archives/archive-writer.ts'
import type { CollectionLock } from './gc/collection-lock.ts'
import type { Digest } from './oci/digest.ts'
import { importFiles } from './archives/image-import.ts'
import { nameImages } from './archives/image-loader.ts'
import type { LoadOptions } from './archives/image-loader.ts'
import { planRemoval } from './gc/image-removal.ts'
import { noPlatform, unreadableTree } from './oci/image-tree.ts'
import type { PlatformImage } from './oci/image-tree.ts'
import type { ImageParts, LocalImages } from './storage/local-images.ts'
import type { NameLookup } from './name-lookup.ts'
import { parsePlatform, platformText } from './oci/platform.ts'
import type { ImageCommands, ImageDetails, ImageSummary, Images } from './ports.ts'
import type { ImageCost, PrunedImages } from './ports.ts'
import type { SwarmNames } from './swarm-ports.ts'
import type { PeerSide } from './peers/peer-side.ts'
import { canonicalTag, familiar, maybeReference, parseReference } from './oci/reference.ts'
import type { Retention } from './gc/retention.ts'

/** What the commands need of the store. */
export interface CommandParts {
  readonly clock: Clock
  readonly log: Logger
  readonly names: SwarmNames
  readonly lookup: NameLookup
  readonly retention: Retention
  readonly parts: ImageParts
  readonly local: LocalImages
  readonly lock: CollectionLock
  /** What giving names takes. @throws SHUTTING_DOWN */
  readonly naming: () => LoadOptions
  /** Tells the swarm of names that were given; resolves to what the user should know. */
  readonly publish: (
    named: ReadonlyMap<string, Digest>,
    asker: Requester | undefined,
  ) => Promise<readonly string[]>
  /** Asks other nodes what layers cost them; absent: there are none. */
  readonly costs: PeerSide['costs'] | undefined
  /** Deletes what no image needs any more; resolves to the bytes that this freed. */
  readonly collect: () => Promise<number>
}

/** Implements {@link ImageCommands}. */
export class LocalImageCommands implements ImageCommands {
  readonly #store: CommandParts

  constructor(store: CommandParts) {
    this.#store = store
  }

  async inspect(reference: string): Promise<ImageDetails | undefined> {
    const { local } = this.#store
    const found = await local.lookup(reference)
    return found && (await local.details(found.digest))
  }

  async save(
    references: readonly string[],
    { platform }: { readonly platform?: string | undefined } = {},
  ): Promise<AsyncIterable<Uint8Array>> {
    const { parts, local, retention } = this.#store
    const wanted = platform === undefined ? undefined : parsePlatform(platform)
    const images: SavedImage[] = []
    for (const [digest, names] of await this.#named(references)) {
      retention.onUse(digest)
      const tree = await local.tree(digest)
      const isWanted = ({ isComplete, platform: its }: PlatformImage): boolean =>
        isComplete && wanted !== undefined && platformText(its) === platformText(wanted)
      const image = wanted === undefined ? local.shown(tree) : tree.images.find(isWanted)
      const subject = `image ${names[0] ?? digest}`
      if (image === undefined) throw noPlatform(subject, wanted ?? parts.host)
      const whole = wanted === undefined ? tree : await local.tree(image.digest)
      images.push({ tree: whole, image, names })
    }
    return writeArchive(parts.content, images)
  }

  async import(
    tar: AsyncIterable<Uint8Array>,
    {
      name,
      message,
      changes = [],
      platform,
      signal,
      asker,
    }: Parameters<ImageCommands['import']>[1],
  ): Promise<{ readonly id: string; readonly notes: readonly string[] }> {
    const { clock, log, parts, local, lock, naming, publish, collect } = this.#store
    const how = {
      ...naming(),
      name: name === undefined ? undefined : nameToGive(name),
      changes,
      comment: message ?? '',
      platform: platform === undefined ? parts.host : parsePlatform(platform),
      createdAt: new Date(clock.wallMs()).toISOString(),
      ...(signal && { signal }),
    }
    try {
      const { id, named } = await lock.shared(() => importFiles(parts, local, tar, how))
      log.info({ id, name: how.name }, 'image imported')
      return { id, notes: await publish(named, asker) }
    } catch (error) {
      await collect()
      throw error
    }
  }

  async tag(reference: string, name: string, asker?: Requester): Promise<readonly string[]> {
    const { parts, local, lock, naming, publish } = this.#store
    const tag = nameToGive(name)
    const how = naming()
    const { named } = await lock.shared(async () => {
      const found = await local.lookup(reference)
      if (found === undefined) throw noSuchImage(reference)
      how.onUse(found.digest)
      const image = { tree: await local.tree(found.digest), tags: [tag] }
      return await nameImages(parts, local, [image], how)
    })
    return await publish(named, asker)
  }

  async costs(
    reference: string,
    asked: Parameters<ImageCommands['costs']>[1],
  ): Promise<readonly ImageCost[]> {
    const { parts, local, costs } = this.#store
    const found = await local.lookup(reference)
    const image = found && local.shown(await local.tree(found.digest))
    if (image === undefined) throw noSuchImage(reference)
    const missing = image.config.rootfs.diff_ids.find((diffId) => !parts.layers.isWhole(diffId))
    if (missing !== undefined || costs === undefined) {
      const why = `layer ${missing ?? ''} is here in a form that is fetched whole`
      throw new SwarmError('FAILED_PRECONDITION', `image "${reference}": ${why}`)
    }
    return await costs(new Set(image.config.rootfs.diff_ids), asked)
  }

  async prune(options: Parameters<ImageCommands['prune']>[0]): Promise<PrunedImages> {
    const { parts, local, lookup, retention, collect } = this.#store
    const needed = await retention.needed()
    if (needed === undefined) {
      const why = 'this node is in no swarm, or its swarm has no leader now'
      throw new SwarmError('UNAVAILABLE', `images: which ones services need is unknown: ${why}`)
    }
    const inUse = await local.meant(lookup.withDigests(options.inUse))
    const gone = new Map<Digest, ImageSummary>()
    for (const digest of parts.tags.images()) {
      const image = await local.summary(digest)
      if (image === undefined || needed.has(digest) || inUse.has(digest)) continue
      if ((options.isAll || image.tags.length === 0) && options.isChosen(image)) {
        gone.set(digest, image)
      }
    }
    if (gone.size === 0) return { untagged: [], deleted: [], freedBytes: 0 }
    const digests = [...gone.keys()]
    const names = digests.flatMap((digest) => parts.tags.namesOf(digest))
    await parts.tags.write(() => ({ removeTags: names, removeImages: digests }))
    for (const digest of digests) retention.onRemoval(await local.tree(digest))
    const freedBytes = await collect()
    await this.#withdraw(names, options.asker)
    return {
      untagged: names.map(familiar),
      deleted: [...gone.values()].map(({ id }) => id),
      freedBytes,
    }
  }

  async remove(
    reference: string,
    options: Parameters<Images['remove']>[1] = {},
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }> {
    const { parts, local, lookup, retention, collect } = this.#store
    const found = await local.lookup(reference)
    if (found === undefined) return await this.#removeElsewhere(reference, options.asker)
    const tree = (await local.maybeTree(found.digest)) ?? unreadableTree(found.digest)
    const { force = false, inUse = [] } = options
    const isInUse = (await local.meant(lookup.withDigests(inUse))).has(found.digest)
    const plan = planRemoval({ reference, found, tree, tags: parts.tags, force, isInUse })
    await parts.tags.write(() => ({
      removeTags: plan.names,
      ...(plan.deletes && { removeImages: [tree.digest] }),
    }))
    const deleted = plan.deletes ? [local.shown(tree)?.manifest.config.digest] : []
    if (plan.deletes) {
      retention.onRemoval(tree)
      await collect()
    }
    await this.#withdraw(plan.names, options.asker)
    return {
      untagged: plan.names.map(familiar),
      deleted: deleted.filter((id) => id !== undefined),
    }
  }

  /**
   * Images with the names that these references give them. A name without a tag stands for all its
   * tags, an id or a digest for none. @throws NOT_FOUND
   */
  async #named(references: readonly string[]): Promise<ReadonlyMap<Digest, readonly string[]>> {
    const { parts, local } = this.#store
    const images = new Map<Digest, string[]>()
    const add = (digest: Digest, name?: string): void => {
      const names = images.get(digest) ?? []
      images.set(digest, name === undefined || names.includes(name) ? names : [...names, name])
    }
    for (const reference of references) {
      const parsed = maybeReference(reference)
      const isBare = parsed?.tag === undefined && parsed?.digest === undefined
      const tags = [...parts.tags.tags()].filter(
        ([name]) => isBare && name.slice(0, name.lastIndexOf(':')) === parsed?.name,
      )
      for (const [name, { digest }] of tags) add(digest, name)
      if (tags.length > 0) continue
      const found = await local.lookup(reference)
      if (found === undefined) throw noSuchImage(reference)
      add(found.digest, found.name)
    }
    return images
  }

  /** A name that only managers of former times have. @throws NOT_FOUND */
  async #removeElsewhere(
    reference: string,
    asker: Requester | undefined,
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }> {
    const parsed = maybeReference(reference)
    const name = parsed?.digest === undefined ? parsed && canonicalTag(parsed) : undefined
    if (name !== undefined && (await this.#store.names.clear([name], asker))) {
      return { untagged: [familiar(name)], deleted: [] }
    }
    throw noSuchImage(reference)
  }

  /** Tells the swarm of names that were taken away here. */
  async #withdraw(names: readonly string[], asker: Requester | undefined): Promise<void> {
    try {
      await this.#store.names.publish(asker)
      await this.#store.names.clear(names, asker)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#store.log.warn({ names, err: errorText(error) }, 'names of removed images may be left')
    }
  }
}

/** In full. @throws INVALID_ARGUMENT */
function nameToGive(name: string): string {
  const parsed = parseReference(name)
  if (parsed.digest === undefined) return canonicalTag(parsed)
  throw new SwarmError('INVALID_ARGUMENT', `image "${name}": a name cannot have a digest`)
}

function noSuchImage(reference: string): SwarmError {
  return new SwarmError('NOT_FOUND', `No such image: ${reference}`)
}
