/**
 * The index of a channel. It is not signed, so a site uses it only to choose what to download, and
 * never remembers anything that it claims. File names are derived from the entries, so an index
 * cannot refer to a file outside its directory.
 */
import * as z from 'zod'
import { invalidArgument, SwarmError } from '../../../base/errors.ts'
import { tryParseJson } from '../../../base/json.ts'
import { bundleHeaderSchema } from '../../../trust/tuf/bundles.ts'
import { PARTS_MAX, digestSchema, partPath } from '../file/part-format.ts'

export const INDEX_NAME = 'skein-channel.json'
export const INDEX_BYTES_MAX = 256 * 1024
export const INDEX_FORMAT = 1
/** @limit bundles Versions in a channel. */
export const EDITIONS_MAX = 50
/** @limit bundles Deltas of each version in a channel. */
export const DELTAS_MAX = 8

const entrySchema = z.object({
  version: z.int().positive(),
  /** The digest of the bundle's manifest. */
  digest: digestSchema,
  /** The size of each part, in bytes. */
  parts: z.array(z.int().positive()).min(1).max(PARTS_MAX),
})

const editionSchema = z.object({
  /** A digest of the stack files, the images and the release. */
  content: digestSchema,
  full: entrySchema,
  /** `bases` has the digests of the bundles whose images a delta builds on. */
  deltas: z.array(entrySchema.extend({ bases: z.array(digestSchema) })).max(DELTAS_MAX),
})

const indexSchema = z.object({
  schemaVersion: z.literal(INDEX_FORMAT),
  name: bundleHeaderSchema.shape.name,
  /** Newest first. */
  editions: z.array(editionSchema).min(1).max(EDITIONS_MAX),
})

/** One bundle in a channel. */
export type Entry = z.output<typeof entrySchema>

/** A full bundle and the deltas that deploy the same stack. Each was signed as its own version. */
export type Edition = z.output<typeof editionSchema>

export type ChannelIndex = z.output<typeof indexSchema>

/** @throws INVALID_ARGUMENT, NEWER_FORMAT */
export function parseIndex(bytes: Uint8Array, subject = INDEX_NAME): ChannelIndex {
  if (bytes.length > INDEX_BYTES_MAX) {
    throw invalidArgument(`${subject} is larger than ${INDEX_BYTES_MAX / 1024} KiB`)
  }
  const value = tryParseJson(new TextDecoder().decode(bytes))
  const declared = z.object({ schemaVersion: z.int() }).safeParse(value).data?.schemaVersion ?? 0
  if (declared > INDEX_FORMAT) {
    const problem = 'was written by a newer release of Skein; upgrade Skein first'
    throw new SwarmError('NEWER_FORMAT', `${subject} ${problem}`)
  }
  const index = indexSchema.safeParse(value).data
  if (index !== undefined) return index
  const problem = 'is damaged, or was not written by skein bundle publish'
  throw invalidArgument(`${subject} ${problem}`)
}

export function entriesOf({ full, deltas }: Edition): readonly Entry[] {
  return [full, ...deltas]
}

/** The name includes the digest, so a cache never sees other content under it. */
export function fileName(name: string, { version, digest }: Entry): string {
  return `${name}-${version}-${digest.slice('sha256:'.length).slice(0, 12)}.skein`
}

export interface PartFile {
  readonly name: string
  readonly sizeBytes: number
}

export function partsOf(name: string, entry: Entry): readonly PartFile[] {
  const base = fileName(name, entry)
  return entry.parts.map((sizeBytes, index) => {
    return { name: entry.parts.length === 1 ? base : partPath(base, index + 1), sizeBytes }
  })
}
