/** Validates the mesh messages of a survey. A worker's response is not trusted. */
import { createHash } from 'node:crypto'
import * as z from 'zod'
import type { LinkReading, StorageReading, StoredImage } from './interfaces.ts'
import { SwarmError } from '../../base/errors.ts'

/** A node with more images lists the largest ones. */
export const IMAGES_MAX = 200
/** Further transfers are left out. */
export const TRANSFERS_MAX = 64
/** Maximum number of an image's tags, and of a transfer's sources. The rest are left out. */
export const NAMES_MAX = 8

const count = z.int().nonnegative()
const nodeId = z.string().max(64)
const name = z.string().max(1024)

/** The mesh's encoding turns an undefined field into null. */
function optional<T>(schema: z.ZodType<T>): z.ZodType<T | undefined> {
  return schema.nullish().transform((value) => value ?? undefined)
}

const requestSchema = z.discriminatedUnion('topic', [
  z.object({ topic: z.literal('links') }),
  // `knownImages` is the fingerprint of the list that the caller already has.
  z.object({ topic: z.literal('storage'), knownImages: z.string().max(64) }),
])

const linksSchema = z.array(
  z.object({
    nodeId,
    isUp: z.boolean(),
    via: optional(nodeId),
    delayMs: optional(z.number().nonnegative().max(Number.MAX_SAFE_INTEGER)),
    packets: optional(z.object({ sent: count, retransmitted: count, periodMs: count })),
  }),
)

const storageSchema = z.object({
  disk: z.object({ usedBytes: z.number().nonnegative(), sizeBytes: z.number().nonnegative() }),
  images: optional(
    z
      .array(z.object({ digest: name, tags: z.array(name).max(NAMES_MAX), sizeBytes: count }))
      .max(IMAGES_MAX),
  ),
  imageCount: count,
  transfers: z
    .array(
      z.object({
        reference: name,
        doneBytes: count,
        totalBytes: count,
        nodeIds: z.array(nodeId).max(NAMES_MAX),
        registry: optional(name),
      }),
    )
    .max(TRANSFERS_MAX),
})

export type SurveyRequest = z.infer<typeof requestSchema>

export function decodeRequest(body: unknown): SurveyRequest {
  return decode(requestSchema, body, 'survey: the request is invalid')
}

/** Keeps one reading for each peer. */
export function decodeLinks(body: unknown): readonly LinkReading[] {
  const links = decode(linksSchema, body, 'its response is invalid')
  return [...new Map(links.map((link) => [link.nodeId, link])).values()]
}

/** Leaves out the list of images if the caller already has it. */
export function encodeStorage(reading: StorageReading, knownImages: string): object {
  const { images, ...rest } = reading
  return fingerprint(images) === knownImages ? rest : reading
}

export function decodeStorage(body: unknown, known: readonly StoredImage[]): StorageReading {
  const reading = decode(storageSchema, body, 'its response is invalid')
  return { ...reading, images: reading.images ?? known }
}

export function fingerprint(images: readonly StoredImage[]): string {
  const text = JSON.stringify(
    images.map(({ digest, tags, sizeBytes }) => [digest, tags, sizeBytes]),
  )
  return createHash('sha256').update(text).digest('base64url').slice(0, 16)
}

function decode<T>(schema: z.ZodType<T>, body: unknown, message: string): T {
  const result = schema.safeParse(body)
  if (result.success) return result.data
  throw new SwarmError('INVALID_ARGUMENT', message)
}
