/**
 * This node's images and names, stored in `<directory>/images.json`. Each write durably replaces
 * the whole file.
 *
 * A name is either *assigned* on this node (by `load`) or *learned* (the image was fetched from a
 * peer under that name). A learned name may be stale, so it is used only when no peer can be
 * reached. `generation` counts how many times the name has been assigned, as far as this node
 * knows. When two nodes disagree about a name, the higher generation wins, so no clocks are needed.
 *
 * `nameless` lists the images that were loaded without a name. In an older file without this list,
 * they cannot be told apart from images that lost their name, so all untagged images count as
 * nameless.
 *
 * `sources` marks the images that a channel or a registry can supply again. Any other image with an
 * assigned name may be a user's only copy.
 *
 * `served` lists the images that other container engines pushed to or pulled from this node
 * (`endpoint/`). Those engines request layers by compressed digest, and a compressed blob cannot be
 * reproduced from unpacked files.
 *
 * `local` lists the Docker Hub repositories in which a name was ever assigned here other than by a
 * pull (`pull-policy.ts`). An older file does not say which names were pulled, so the repositories
 * of all its assigned names count as local.
 *
 * `hasLostNames` is set from the time that a damaged file is rebuilt until the swarm's names have
 * been restored.
 */
import { readFile, writeFile } from 'node:fs/promises'
import * as z from 'zod'
import type { ClockAndLog } from '../../base/components.ts'
import { tryParseJson } from '../../base/json.ts'
import { DAMAGED_SUFFIX } from '../../base/damaged-file.ts'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { asStorageError, hasErrno } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { isDigest, type Digest } from '../oci/digest.ts'
import { prepareSpare, writeSparedFile } from '../../host/files/spared-file.ts'

/** An image, and the generation of the name that refers to it. */
export interface TagTarget {
  /** Digest of the index or manifest. */
  readonly digest: Digest
  readonly generation: number
}

/** The entry for one name. */
export interface Tag extends TagTarget {
  readonly isLearned: boolean
  /** When the name was set, for display. The table fills it in; older releases did not. */
  readonly taggedAt?: string | undefined
}

const SOURCES = ['channel', 'registry'] as const

export type ImageSource = (typeof SOURCES)[number]

/** The changes applied by one write. */
interface TagChange {
  readonly addImages?: readonly Digest[]
  /** The subset of `addImages` that was loaded without a name. */
  readonly addNameless?: readonly Digest[]
  /** Undefined removes an image's mark. */
  readonly setSources?: ReadonlyMap<Digest, ImageSource | undefined>
  /** Local images that other engines have pulled or pushed. */
  readonly addServed?: readonly Digest[]
  /** Canonical names whose repositories become local. */
  readonly addLocal?: readonly string[]
  readonly removeImages?: readonly Digest[]
  readonly setTags?: ReadonlyMap<string, Tag>
  readonly removeTags?: readonly string[]
  readonly hasLostNames?: false
}

const FILE_NAME = 'images.json'
const VERSION = 1
/**
 * Maximum number of local repositories. Further ones are dropped, which is safe because that many
 * also fill the swarm's record, and every repository then counts as local.
 */
const LOCAL_MAX = 5_000
const digestSchema = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const fileSchema = z.object({
  version: z.literal(VERSION),
  images: z.array(digestSchema),
  nameless: z.array(digestSchema).optional(),
  served: z.array(digestSchema).optional(),
  sources: z.array(z.tuple([digestSchema, z.enum(SOURCES)])).optional(),
  local: z.array(z.string()).optional(),
  hasLostNames: z.boolean().optional(),
  tags: z.record(
    z.string(),
    z.object({
      digest: digestSchema,
      generation: z.int().nonnegative(),
      isLearned: z.boolean(),
      taggedAt: z.string().optional(),
    }),
  ),
})

/** The durable table. Reads are from memory; writes are serialised. */
export class TagTable {
  readonly #clock: Clock
  readonly #directory: string
  #images: ReadonlySet<Digest>
  #nameless: ReadonlySet<Digest>
  #served: ReadonlySet<Digest>
  #sources: ReadonlyMap<Digest, ImageSource>
  #local: ReadonlySet<string>
  #tags: ReadonlyMap<string, Tag>
  #hasLostNames: boolean
  readonly #writes = new SerialQueue()

  private constructor(clock: Clock, directory: string, file: z.infer<typeof fileSchema>) {
    this.#clock = clock
    this.#directory = directory
    this.#images = new Set(file.images)
    this.#served = new Set(file.served)
    this.#sources = new Map(file.sources)
    this.#hasLostNames = file.hasLostNames ?? false
    this.#tags = new Map(Object.entries(file.tags))
    const assigned = [...this.#tags].filter(([, tag]) => !tag.isLearned).map(([name]) => name)
    this.#local = new Set(file.local ?? hubRepositories(assigned))
    const isNamed = (digest: Digest): boolean => this.namesOf(digest).length > 0
    this.#nameless = new Set(file.nameless ?? file.images.filter((digest) => !isNamed(digest)))
  }

  /** If the file is damaged, it is rebuilt with the images that `findImages` returns. */
  static async open(
    { clock, log }: ClockAndLog,
    directory: string,
    findImages: () => Promise<Digest[]>,
  ): Promise<TagTable> {
    const path = `${directory}/${FILE_NAME}`
    await prepareSpare(path)
    let text: string
    try {
      text = await readFile(path, 'utf8')
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw asStorageError(FILE_NAME, error)
      return new TagTable(clock, directory, { version: VERSION, images: [], tags: {} })
    }
    const file = fileSchema.safeParse(tryParseJson(text)).data
    if (file !== undefined) return new TagTable(clock, directory, file)
    const images = await findImages()
    const table = new TagTable(clock, directory, {
      version: VERSION,
      images,
      tags: {},
      hasLostNames: true,
    })
    const effect =
      'the images are kept; use "skein image tag" for names that the swarm does not know'
    log.warn({ path, effect }, 'rebuilding a damaged file')
    // The file is copied and not renamed: after a crash without it, every image would be garbage.
    await writeFile(path + DAMAGED_SUFFIX, text, { mode: 0o600 })
      .then(() => table.write(() => ({})))
      .catch((error: unknown) => log.warn({ path, err: error }, 'cannot save the rebuilt file'))
    return table
  }

  /** Gives the images their names back after a rebuild. Otherwise, it does nothing. */
  async restoreNames(known: () => ReadonlyMap<string, Tag>): Promise<void> {
    if (!this.#hasLostNames) return
    await this.write(() => {
      const lost = [...known()].filter(
        ([name, { digest }]) =>
          this.#images.has(digest) && this.#tags.get(name)?.isLearned !== false,
      )
      return { setTags: new Map(lost), hasLostNames: false }
    })
  }

  /** Digests of all images, tagged or not. */
  images(): ReadonlySet<Digest> {
    return this.#images
  }

  /** Canonical name → tag. */
  tags(): ReadonlyMap<string, Tag> {
    return this.#tags
  }

  /** Canonical repositories, such as `docker.io/library/web`. They outlive their images. */
  localRepositories(): ReadonlySet<string> {
    return this.#local
  }

  /** Canonical names of one image, sorted. */
  namesOf(digest: Digest): string[] {
    const names = [...this.#tags].filter(([, tag]) => tag.digest === digest).map(([name]) => name)
    return names.toSorted()
  }

  /** Whether an image was loaded here and still has an assigned name, or was loaded without one. */
  isLoadedLocally(digest: Digest): boolean {
    if (this.#nameless.has(digest)) return true
    return [...this.#tags.values()].some((tag) => tag.digest === digest && !tag.isLearned)
  }

  sourceOf(digest: Digest): ImageSource | undefined {
    return this.#sources.get(digest)
  }

  /** Whether a user has loaded, built, pushed or tagged the image here. */
  isUserImage(digest: Digest): boolean {
    return !this.#sources.has(digest) && this.isLoadedLocally(digest)
  }

  /** Whether other engines know the image and may request its compressed layers. */
  isServed(digest: Digest): boolean {
    return this.#served.has(digest)
  }

  /**
   * Computes a change from the latest state and applies it durably.
   * @throws STORAGE_FULL
   */
  write(change: (table: TagTable) => TagChange): Promise<void> {
    return this.#writes.run(() => this.#write(change(this)))
  }

  async #write(change: TagChange): Promise<void> {
    const images = new Set([...this.#images, ...(change.addImages ?? [])])
    const nameless = new Set([...this.#nameless, ...(change.addNameless ?? [])])
    const served = new Set([...this.#served, ...(change.addServed ?? [])])
    for (const digest of change.removeImages ?? []) {
      images.delete(digest)
      nameless.delete(digest)
      served.delete(digest)
    }
    const sources = [...new Map([...this.#sources, ...(change.setSources ?? [])])].filter(
      (entry): entry is [Digest, ImageSource] => images.has(entry[0]) && entry[1] !== undefined,
    )
    const allLocal = new Set([...this.#local, ...hubRepositories(change.addLocal ?? [])])
    const local = [...allLocal].slice(0, LOCAL_MAX)
    const tags = new Map(this.#tags)
    const taggedAt = wallTimeText(this.#clock.wallMs())
    for (const [name, tag] of change.setTags ?? []) tags.set(name, { taggedAt, ...tag })
    for (const name of change.removeTags ?? []) tags.delete(name)
    const { hasLostNames = this.#hasLostNames } = change
    const file: z.infer<typeof fileSchema> = {
      version: VERSION,
      images: [...images],
      nameless: [...nameless],
      served: [...served],
      sources,
      local,
      ...(hasLostNames && { hasLostNames }),
      tags: Object.fromEntries(tags),
    }
    await writeSparedFile(`${this.#directory}/${FILE_NAME}`, Buffer.from(JSON.stringify(file)))
    this.#images = images
    this.#nameless = nameless
    this.#served = served
    this.#sources = new Map(sources)
    this.#local = new Set(local)
    this.#tags = tags
    this.#hasLostNames = hasLostNames
  }
}

/** Returns the repositories of those canonical names that a short name can refer to. */
function hubRepositories(names: readonly string[]): readonly string[] {
  return names
    .filter((name) => name.startsWith('docker.io/'))
    .map((name) => name.slice(0, name.lastIndexOf(':')))
}
