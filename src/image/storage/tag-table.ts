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
 * `served` lists the images that other container engines pushed to or pulled from this node
 * (`endpoint/`). Those engines request layers by compressed digest, and a compressed blob cannot be
 * reproduced from unpacked files.
 *
 * `local` lists the Docker Hub repositories in which a name was ever assigned here other than by a
 * pull (`pull-policy.ts`). An older file does not say which names were pulled, so the repositories
 * of all its assigned names count as local.
 */
import { readFile } from 'node:fs/promises'
import * as z from 'zod'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { SwarmError, asStorageError, hasErrno } from '../../base/errors.ts'
import { isDigest, type Digest } from '../oci/digest.ts'
import { writeFileDurably } from '../../base/durable-file.ts'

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

/** The changes applied by one write. */
interface TagChange {
  readonly addImages?: readonly Digest[]
  /** The subset of `addImages` that was loaded without a name. */
  readonly addNameless?: readonly Digest[]
  /** Local images that other engines have pulled or pushed. */
  readonly addServed?: readonly Digest[]
  /** Canonical names whose repositories become local. */
  readonly addLocal?: readonly string[]
  readonly removeImages?: readonly Digest[]
  readonly setTags?: ReadonlyMap<string, Tag>
  readonly removeTags?: readonly string[]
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
  local: z.array(z.string()).optional(),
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
  #local: ReadonlySet<string>
  #tags: ReadonlyMap<string, Tag>
  /** The previous write, which the next one waits for. */
  #lastWrite: Promise<void> = Promise.resolve()

  private constructor(clock: Clock, directory: string, file: z.infer<typeof fileSchema>) {
    this.#clock = clock
    this.#directory = directory
    this.#images = new Set(file.images)
    this.#served = new Set(file.served)
    this.#tags = new Map(Object.entries(file.tags))
    const assigned = [...this.#tags].filter(([, tag]) => !tag.isLearned).map(([name]) => name)
    this.#local = new Set(file.local ?? hubRepositories(assigned))
    const isNamed = (digest: Digest): boolean => this.namesOf(digest).length > 0
    this.#nameless = new Set(file.nameless ?? file.images.filter((digest) => !isNamed(digest)))
  }

  /** @throws STORAGE_CORRUPT if the file is malformed */
  static async open(clock: Clock, directory: string): Promise<TagTable> {
    let text: string
    try {
      text = await readFile(`${directory}/${FILE_NAME}`, 'utf8')
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw asStorageError(FILE_NAME, error)
      return new TagTable(clock, directory, { version: VERSION, images: [], tags: {} })
    }
    try {
      return new TagTable(clock, directory, fileSchema.parse(JSON.parse(text)))
    } catch (error) {
      throw new SwarmError('STORAGE_CORRUPT', `${FILE_NAME}: the file is damaged`, { cause: error })
    }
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

  /** Whether other engines know the image and may request its compressed layers. */
  isServed(digest: Digest): boolean {
    return this.#served.has(digest)
  }

  /**
   * Computes a change from the latest state and applies it durably.
   * @throws STORAGE_FULL
   */
  write(change: (table: TagTable) => TagChange): Promise<void> {
    const write = this.#lastWrite.then(() => this.#write(change(this)))
    this.#lastWrite = write.catch(() => undefined)
    return write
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
    const allLocal = new Set([...this.#local, ...hubRepositories(change.addLocal ?? [])])
    const local = [...allLocal].slice(0, LOCAL_MAX)
    const tags = new Map(this.#tags)
    const taggedAt = wallTimeText(this.#clock.wallMs())
    for (const [name, tag] of change.setTags ?? []) tags.set(name, { taggedAt, ...tag })
    for (const name of change.removeTags ?? []) tags.delete(name)
    const file: z.infer<typeof fileSchema> = {
      version: VERSION,
      images: [...images],
      nameless: [...nameless],
      served: [...served],
      local,
      tags: Object.fromEntries(tags),
    }
    await writeFileDurably(`${this.#directory}/${FILE_NAME}`, Buffer.from(JSON.stringify(file)))
    this.#images = images
    this.#nameless = nameless
    this.#served = served
    this.#local = new Set(local)
    this.#tags = tags
  }
}

/** Returns the repositories of those canonical names that a short name can refer to. */
function hubRepositories(names: readonly string[]): readonly string[] {
  return names
    .filter((name) => name.startsWith('docker.io/'))
    .map((name) => name.slice(0, name.lastIndexOf(':')))
}
