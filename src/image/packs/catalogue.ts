/**
 * The catalogue of a pack: its images with their documents, and an entry for each layer, blob or
 * file. It is encoded as a four-byte length followed by compressed JSON.
 */
import { promisify } from 'node:util'
import { zstdDecompress } from 'node:zlib'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { memoryText } from '../../formats/size-text.ts'
import { CHUNK_DIGEST_BYTES, decodeIndex, type LayerIndex } from '../chunks/layer-index.ts'
import { compressChunks } from '../chunks/transfer/frame.ts'
import { digestSchema as digest } from '../peers/peer-protocol.ts'

/** Maximum size of a message, before or after compression. It can describe about 40 GB. */
export const MESSAGE_BYTES_MAX = 64 << 20
const LENGTH_BYTES = 4
/** @limit bundles Images in a bundle. Their layers can total about 40 GB. */
const IMAGES_MAX = 1_000
const ENTRIES_MAX = 20_000
/**
 * The length of a chunk's fingerprint, which is the start of its digest. Fingerprints only decide
 * what the next pack omits, so a collision makes that pack's check fail but cannot corrupt a layer.
 */
export const FINGERPRINT_BYTES = 8

const size = z.int().nonnegative()
/** Invalid base64 decodes to bytes that fail later checks. */
const base64 = z.string()

const identity = {
  /** A blob is a layer that cannot be rebuilt from its files, or a WebAssembly module. */
  kind: z.enum(['layer', 'blob', 'file']),
  /** The digest of the content, which for a layer is its diff ID. */
  digest,
  sizeBytes: size,
  /** The layer that a blob unpacks to. */
  diffId: digest.optional(),
  /** A file borrows chunks only from the earlier file with the same name. */
  name: z.string().optional(),
}

/** Content that the receiver is expected to have. Its fingerprints serve the next pack. */
const summarySchema = z.object({ ...identity, metadataCount: size, fingerprints: base64 })

const packedSchema = z.object({
  ...identity,
  index: base64,
  /** A bitmap of the chunks that are in this entry's frames. */
  carried: base64,
  /** The content of the earlier pack that has the omitted chunks. */
  bases: z.array(z.object({ digest, sizeBytes: size })).max(ENTRIES_MAX),
  /** The base that frames may use as their compression dictionary. */
  dictionary: digest.optional(),
})

const imageSchema = z.object({
  reference: z.string(),
  digest,
  name: z.string().optional(),
  manifests: z.array(digest).min(1).max(IMAGES_MAX),
})

export const catalogueSchema = z.object({
  images: z.array(imageSchema).max(IMAGES_MAX),
  /** Indexes, manifests and configs, byte for byte. */
  documents: z.array(base64).max(ENTRIES_MAX),
  /** The cosign signatures of indexes and manifests. */
  signatures: z.array(z.object({ digest, values: z.array(z.unknown()) })).max(ENTRIES_MAX),
  unchanged: z.array(summarySchema).max(ENTRIES_MAX),
  /** The entries, in the order of their frames. */
  entries: z.array(packedSchema).max(ENTRIES_MAX),
})

export const exportRequestSchema = z.object({
  images: z.array(imageSchema).max(IMAGES_MAX),
  since: z.array(summarySchema).max(2 * ENTRIES_MAX),
})

export type Catalogue = z.infer<typeof catalogueSchema>
export type PackedImage = z.infer<typeof imageSchema>
export type Entry = z.infer<typeof packedSchema>
export type Summary = z.infer<typeof summarySchema>
export type Identity = Pick<Summary, keyof typeof identity>

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('base64')
}

export function fromBase64(text: string): Buffer {
  return Buffer.from(text, 'base64')
}

/** @throws INVALID_ARGUMENT */
export function indexOf({ index }: Entry): LayerIndex {
  return decodeIndex(fromBase64(index))
}

/** Describes everything that a node has once it has imported a pack. */
export function summarise({ unchanged, entries }: Catalogue): readonly Summary[] {
  const summaries = entries.map((entry): Summary => {
    const { index: _index, carried: _carried, bases: _bases, dictionary: _base, ...rest } = entry
    const { digests, metadataCount } = indexOf(entry)
    const starts = digests.filter((_, byte) => byte % CHUNK_DIGEST_BYTES < FINGERPRINT_BYTES)
    return { ...rest, metadataCount, fingerprints: toBase64(starts) }
  })
  return [...unchanged, ...summaries]
}

/** Encodes a catalogue or an export request. @throws RESOURCE_EXHAUSTED */
export async function encodeMessage(message: object): Promise<Uint8Array> {
  const json = Buffer.from(JSON.stringify(message))
  if (json.length > MESSAGE_BYTES_MAX) {
    const problem = `the list of chunks is larger than ${memoryText(MESSAGE_BYTES_MAX)}`
    throw new SwarmError('RESOURCE_EXHAUSTED', `bundle: ${problem}; use fewer images or platforms`)
  }
  const compressed = await compressChunks(json, 'dictionary')
  const length = Buffer.alloc(LENGTH_BYTES)
  length.writeUInt32BE(compressed.length)
  return Buffer.concat([length, compressed])
}

/**
 * Takes a message off the start of a stream, without decoding it.
 * @throws INVALID_ARGUMENT
 */
export async function splitMessage(source: AsyncIterable<Uint8Array>): Promise<{
  readonly message: Uint8Array
  readonly rest: AsyncIterable<Uint8Array>
}> {
  const iterator = source[Symbol.asyncIterator]()
  let buffered: Buffer = Buffer.alloc(0)
  const fill = async (length: number): Promise<void> => {
    const pieces: Uint8Array[] = [buffered]
    for (let filled = buffered.length; filled < length;) {
      const next = await iterator.next()
      if (next.done === true) throw invalidPack('its catalogue is truncated')
      pieces.push(next.value)
      filled += next.value.length
    }
    buffered = Buffer.concat(pieces)
  }
  await fill(LENGTH_BYTES)
  const end = LENGTH_BYTES + buffered.readUInt32BE()
  if (end > MESSAGE_BYTES_MAX) throw invalidPack('its catalogue is too large')
  await fill(end)
  async function* rest(): AsyncGenerator<Uint8Array, void> {
    yield buffered.subarray(end)
    yield* { [Symbol.asyncIterator]: () => iterator }
  }
  return { message: buffered.subarray(0, end), rest: rest() }
}

/** @throws INVALID_ARGUMENT */
export async function decodeMessage<T>(schema: z.ZodType<T>, message: Uint8Array): Promise<T> {
  try {
    const limit = { maxOutputLength: MESSAGE_BYTES_MAX }
    const json = await promisify(zstdDecompress)(message.subarray(LENGTH_BYTES), limit)
    return schema.parse(JSON.parse(json.toString()))
  } catch (cause) {
    throw invalidPack('its catalogue is malformed or too large', cause)
  }
}

export function invalidPack(problem: string, cause?: unknown): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `bundle: ${problem}`, { cause })
}
