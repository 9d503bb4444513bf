/**
 * Reads Buildah's storage directly. Only Buildah writes to it.
 *
 * `buildah push` would export every layer of an image, including those of its base, which Skein
 * already has. Reading the files also saves several starts of Buildah in each build. The layout is
 * that of containers/storage, which keeps it stable because different versions of Buildah, Podman
 * and CRI-O share one store. Every layer that is read here is verified against its diff ID.
 */
import { constants, createReadStream } from 'node:fs'
import { glob, open, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { compose } from 'node:stream'
import { createGunzip } from 'node:zlib'
import * as z from 'zod'
import { SwarmError, errorText } from '../../../base/errors.ts'
import { readTextFile } from '../../../base/json-file.ts'
import { tryParseJson } from '../../../base/json.ts'
import type { PlainLayer } from '../build-images.ts'
import { isDigest, type Digest } from '../../../image/oci/digest.ts'

export type StorageDriver = 'overlay' | 'vfs'

const imagesSchema = z.array(
  z.object({ id: z.string(), layer: z.string().optional(), created: z.string().optional() }),
)
const layersSchema = z.array(
  z.object({
    id: z.string(),
    parent: z.string().optional(),
    'diff-digest': z.custom<Digest>(isDigest).optional(),
    'diff-size': z.number().optional(),
  }),
)

export interface StoredLayer extends PlainLayer {
  readonly id: string
  readonly sizeBytes: number
}

export interface StoredImage {
  /** The digest of the config, in hexadecimal. */
  readonly id: string
  /** Lowest first. */
  readonly layers: readonly StoredLayer[]
}

/** A line of a layer's tar-split file: raw bytes of the tar, or a file whose content follows. */
interface TarPart {
  readonly type: number
  readonly payload?: string | null
  readonly name?: string
  /** Replaces `name` if that is not valid UTF-8. */
  readonly name_raw?: string
  readonly size?: number
}

const LINK_LENGTH = 26
const RAW_BYTES_PART = 2
/** The parts of a tar are joined into chunks of at least this size. */
const CHUNK_BYTES = 256 * 1024

export class BuildahStorage {
  readonly directory: string
  readonly driver: StorageDriver

  constructor(directory: string, driver: StorageDriver) {
    this.directory = directory
    this.driver = driver
  }

  /** Returns the images by ID, in the order in which they were added. @throws STORAGE_CORRUPT */
  async images(): Promise<ReadonlyMap<string, StoredImage>> {
    const images = await this.#list('images', imagesSchema)
    const records = new Map((await this.#list('layers', layersSchema)).map((l) => [l.id, l]))
    const chain = (id: string | undefined): StoredLayer[] => {
      const record = id === undefined ? undefined : records.get(id)
      const diffId = record?.['diff-digest']
      if (record === undefined || diffId === undefined) return []
      const read = (): AsyncIterable<Uint8Array> => this.#readLayer(record.id)
      const layer = { id: record.id, diffId, sizeBytes: record['diff-size'] ?? 0, read }
      return [...chain(record.parent), layer]
    }
    return new Map(images.map(({ id, layer }) => [id, { id, layers: chain(layer) }]))
  }

  /** Checks the metadata of images, which Buildah never repairs. @throws STORAGE_CORRUPT */
  async verify(): Promise<void> {
    for (const { id, layers } of (await this.images()).values()) {
      for (const [depth, layer] of layers.entries()) await this.#verifyLinks(layer.id, depth)
      const cwd = join(this.directory, `${this.driver}-images`, id)
      const names = ['manifest', `${itemName('manifest-')}*`, itemName(`sha256:${id}`)]
      for await (const name of glob(names, { cwd })) await readRecord(join(cwd, name))
    }
  }

  async hasContainers(): Promise<boolean> {
    const directory = join(this.directory, `${this.driver}-containers`)
    for (const name of ['containers.json', 'volatile-containers.json']) {
      const containers = await readRecord(join(directory, name))
      if (Array.isArray(containers) && containers.length > 0) return true
    }
    return false
  }

  /** @throws STORAGE_CORRUPT */
  async config(id: string): Promise<Uint8Array> {
    const name = itemName(`sha256:${id}`)
    try {
      return await readFile(join(this.directory, `${this.driver}-images`, id, name))
    } catch (cause) {
      throw damaged(cause)
    }
  }

  /** Returns the directories that make up an image, the topmost first. */
  directoriesOf(layers: readonly StoredLayer[]): string[] {
    // A vfs layer includes the files of those below it.
    const needed = this.driver === 'vfs' ? layers.slice(-1) : layers.toReversed()
    return needed.map(({ id }) => this.#directoryOf(id))
  }

  #directoryOf(id: string): string {
    return join(this.directory, this.driver === 'vfs' ? `vfs/dir/${id}` : `overlay/${id}/diff`)
  }

  /** `link` holds an overlay layer's short name, and `lower` those below it, as `l/A:l/B`. */
  async #verifyLinks(id: string, depth: number): Promise<void> {
    const lengths = { link: LINK_LENGTH, lower: depth * (LINK_LENGTH + 'l/:'.length) - 1 }
    for (const [name, length] of Object.entries(lengths)) {
      const path = join(this.directory, 'overlay', id, name)
      const text = await readTextFile(path)
      if (text !== undefined && text.length < length) throw damaged(`file ${path} is damaged`)
    }
  }

  async #list<T>(kind: 'images' | 'layers', schema: z.ZodType<T[]>): Promise<T[]> {
    const json = await readRecord(join(this.directory, `${this.driver}-${kind}`, `${kind}.json`))
    const parsed = schema.safeParse(json ?? [])
    if (parsed.success) return parsed.data
    throw damaged(parsed.error)
  }

  async *#readLayer(id: string): AsyncGenerator<Uint8Array, void> {
    let pending: Uint8Array[] = []
    let pendingBytes = 0
    try {
      for await (const part of this.#readParts(id)) {
        pending.push(part)
        pendingBytes += part.length
        if (pendingBytes < CHUNK_BYTES) continue
        yield Buffer.concat(pending)
        pending = []
        pendingBytes = 0
      }
    } catch (cause) {
      throw damaged(cause)
    }
    yield Buffer.concat(pending)
  }

  async *#readParts(id: string): AsyncGenerator<Uint8Array, void> {
    const files = this.#directoryOf(id)
    const path = join(this.directory, `${this.driver}-layers`, `${id}.tar-split.gz`)
    await using input = compose(createReadStream(path), createGunzip())
    for await (const line of createInterface({ input })) {
      const { type, payload, name = '', name_raw: rawName, size = 0 } = JSON.parse(line) as TarPart
      if (type === RAW_BYTES_PART) yield Buffer.from(payload ?? '', 'base64')
      else if (size > 0) {
        const nameBytes = rawName === undefined ? Buffer.from(name) : Buffer.from(rawName, 'base64')
        yield* readContent(Buffer.concat([Buffer.from(`${files}/`), nameBytes]), size)
      }
    }
  }
}

async function* readContent(path: Buffer, sizeBytes: number): AsyncGenerator<Uint8Array, void> {
  await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK)
  for (let position = 0; position < sizeBytes;) {
    const buffer = Buffer.allocUnsafe(Math.min(CHUNK_BYTES, sizeBytes - position))
    const { bytesRead } = await file.read(buffer, 0, buffer.length, position)
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}

/** Returns the name of the file in which an image stores the item `key`. */
function itemName(key: string): string {
  return `=${Buffer.from(key).toString('base64')}`
}

/** Returns undefined if the file is missing. @throws STORAGE_CORRUPT unless it holds JSON */
async function readRecord(path: string): Promise<unknown> {
  const text = await readTextFile(path)
  if (text === undefined) return undefined
  const record = tryParseJson(text)
  if (record === undefined) throw damaged(`file ${path} is damaged`)
  return record
}

function damaged(cause: unknown): SwarmError {
  return new SwarmError('STORAGE_CORRUPT', `build cache: ${errorText(cause)}`)
}
