/**
 * The images and names of this node: `<directory>/images.json`, replaced as a whole, durably.
 *
 * A name is *given* here (by `load`) or *learned* (the image was fetched from a peer under that
 * name). A learned name may be out of date, so peers are asked before it is believed; it is the
 * answer when nobody can be reached. `generation` counts how often a name was given, as far as this
 * node knew, so that of two different answers the later one wins without any clock.
 *
 * `nameless` are images that were loaded without a name. A file without this list cannot tell them
 * from images that lost theirs, so there all images without a name count as such.
 *
 * `served` are images that other engines pushed or pulled here (`endpoint/`). They ask for layers
 * by the digest of the compressed blob, which unpacked files do not give back.
 */
import { readFile } from 'node:fs/promises'
import { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { asStorageError, systemCode } from '../../base/storage-error.ts'

/** An image, and how often its name had been given until then. */
export interface Target {
  /** Index or manifest. */
  readonly digest: Digest
  readonly generation: number
}

/** Where a name leads. */
export interface Tag extends Target {
  readonly isLearned: boolean
}

/** What one write changes. */
interface TagChange {
  readonly addImages?: readonly Digest[]
  /** Of `addImages`, those that were loaded without a name. */
  readonly addNameless?: readonly Digest[]
  /** Images of this node that other engines have asked for, or brought. */
  readonly addServed?: readonly Digest[]
  readonly removeImages?: readonly Digest[]
  readonly setTags?: ReadonlyMap<string, Tag>
  readonly removeTags?: readonly string[]
}

const FILE_NAME = 'images.json'
const VERSION = 1
const digestSchema = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const fileSchema = z.object({
  version: z.literal(VERSION),
  images: z.array(digestSchema),
  nameless: z.array(digestSchema).optional(),
  served: z.array(digestSchema).optional(),
  tags: z.record(
    z.string(),
    z.object({ digest: digestSchema, generation: z.int().nonnegative(), isLearned: z.boolean() }),
  ),
})

/** The durable table. Reads are from memory; writes are serialised. */
export class TagTable {
  readonly #directory: string
  #images: ReadonlySet<Digest>
  #nameless: ReadonlySet<Digest>
  #served: ReadonlySet<Digest>
  #tags: ReadonlyMap<string, Tag>
  /** The write before, so that writes come one after the other. */
  #lastWrite: Promise<void> = Promise.resolve()

  private constructor(directory: string, file: z.infer<typeof fileSchema>) {
    this.#directory = directory
    this.#images = new Set(file.images)
    this.#served = new Set(file.served)
    this.#tags = new Map(Object.entries(file.tags))
    const isNamed = (digest: Digest): boolean => this.namesOf(digest).length > 0
    this.#nameless = new Set(file.nameless ?? file.images.filter((digest) => !isNamed(digest)))
  }

  /** @throws STORAGE_CORRUPT when the file is not what was written */
  static async open(directory: string): Promise<TagTable> {
    let text: string
    try {
      text = await readFile(`${directory}/${FILE_NAME}`, 'utf8')
    } catch (error) {
      if (systemCode(error) !== 'ENOENT') throw asStorageError(FILE_NAME, error)
      return new TagTable(directory, { version: VERSION, images: [], tags: {} })
    }
    try {
      return new TagTable(directory, fileSchema.parse(JSON.parse(text)))
    } catch (error) {
      throw new SwarmError('STORAGE_CORRUPT', `${FILE_NAME}: is damaged`, { cause: error })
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

  /** Canonical names of one image, sorted. */
  namesOf(digest: Digest): string[] {
    const names = [...this.#tags].filter(([, tag]) => tag.digest === digest).map(([name]) => name)
    return names.toSorted()
  }

  /** Whether an image was loaded here, and is still what it was loaded as. */
  isOwn(digest: Digest): boolean {
    if (this.#nameless.has(digest)) return true
    return [...this.#tags.values()].some((tag) => tag.digest === digest && !tag.isLearned)
  }

  /** Whether other engines know an image, and may ask for its compressed layers. */
  isServed(digest: Digest): boolean {
    return this.#served.has(digest)
  }

  /** Applies a change to what is then in force; durable when it resolves. @throws STORAGE_FULL */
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
    const tags = new Map(this.#tags)
    for (const [name, tag] of change.setTags ?? []) tags.set(name, tag)
    for (const name of change.removeTags ?? []) tags.delete(name)
    const file: z.infer<typeof fileSchema> = {
      version: VERSION,
      images: [...images],
      nameless: [...nameless],
      served: [...served],
      tags: Object.fromEntries(tags),
    }
    await writeFileDurably(`${this.#directory}/${FILE_NAME}`, Buffer.from(JSON.stringify(file)))
    this.#images = images
    this.#nameless = nameless
    this.#served = served
    this.#tags = tags
  }
}
