/** The description of a bundle's content, which its manifest includes and its signature covers. */
import { buffer } from 'node:stream/consumers'
import * as z from 'zod'
import {
  MESSAGE_BYTES_MAX,
  catalogueSchema,
  decodeMessage,
  type Catalogue,
} from '../../../image/packs/catalogue.ts'
import type { BundleFile } from './bundle-file.ts'
import { damaged } from './file-errors.ts'
import { digestSchema, sectionSchema } from './part-format.ts'

const packSchema = z.object({ catalogue: sectionSchema, frames: sectionSchema })

export const contentSchema = z.object({
  /** The digest is that of the image's index or manifest. */
  images: z.array(
    z.object({ reference: z.string(), digest: digestSchema, platforms: z.array(z.string()) }),
  ),
  files: z.array(
    z.object({ name: z.string(), digest: digestSchema, sizeBytes: z.int().nonnegative() }),
  ),
  imagePack: packSchema.optional(),
  filePack: packSchema.optional(),
})

export type BundleContent = z.infer<typeof contentSchema>
export type PackSections = z.infer<typeof packSchema>

export interface Progress {
  readonly status: string
  readonly doneBytes?: number
  readonly totalBytes?: number
}

export interface ProgressOptions {
  readonly signal?: AbortSignal | undefined
  readonly onProgress?: ((progress: Progress) => void) | undefined
}

/**
 * Reads the whole content, and checks that it is what `content` describes.
 * @throws INVALID_ARGUMENT
 */
export async function verifyContent(
  file: BundleFile,
  { imagePack, filePack }: BundleContent,
  { signal, onProgress }: ProgressOptions = {},
): Promise<void> {
  const sections = [imagePack, filePack].flatMap((pack) =>
    pack === undefined ? [] : [pack.catalogue, pack.frames],
  )
  const totalBytes = sections.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  let doneBytes = 0
  await file.verify(sections, (bytes) => {
    signal?.throwIfAborted()
    doneBytes += bytes
    onProgress?.({ status: 'Verifying', doneBytes, totalBytes })
  })
}

/** Reads and verifies the catalogue of a pack. @throws INVALID_ARGUMENT */
export async function readCatalogue(
  file: BundleFile,
  pack: PackSections,
): Promise<{ readonly encoded: Uint8Array; readonly catalogue: Catalogue }> {
  if (pack.catalogue.sizeBytes > MESSAGE_BYTES_MAX) {
    throw damaged(file.name, 'its catalogue is too large')
  }
  const encoded = await buffer(file.read(pack.catalogue))
  return { encoded, catalogue: await decodeMessage(catalogueSchema, encoded) }
}
