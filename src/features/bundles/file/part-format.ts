/**
 * The layout of a bundle file (docs/internals/features.md#bundles). A bundle has one or more parts,
 * each of which is a tar archive: a label, followed by slices of the content, the manifest and the
 * signature. Every byte outside those slices has only one valid value, and readers check it.
 */
import { readdir } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import * as z from 'zod'
import { BLOCK_BYTES } from '../../../formats/tar/tar-header.ts'
import { tarMember } from '../../../formats/tar/tar-writer.ts'
import { isDigest, sha256, type Digest } from '../../../image/oci/digest.ts'

export const FILE_VERSION = 1
/** The name of the first member, and therefore the first bytes of every part. */
export const LABEL_NAME = 'skein-bundle.json'
/** The size of the label, including its tar header. */
export const LABEL_BYTES = 2 * BLOCK_BYTES
/** @limit bundles Parts of a split bundle. */
export const PARTS_MAX = 999
/** Maximum size of the manifest, and of the signature. Both are read into memory. */
export const HEAD_BYTES_MAX = 16 << 20

export const MEMBER_NAMES = ['content', 'manifest', 'signature'] as const
export type MemberName = (typeof MEMBER_NAMES)[number]

/** What a reader needs in order to decide whether it trusts a bundle. */
export interface BundleHead {
  readonly manifest: Uint8Array
  readonly signature: Uint8Array
}

export const digestSchema = z.custom<Digest>(isDigest, 'must be a sha256 digest')

export const sectionSchema = z.object({
  offset: z.int().nonnegative(),
  sizeBytes: z.int().nonnegative(),
  digest: digestSchema,
})
/** A range of the content. */
export type Section = z.infer<typeof sectionSchema>

export const labelSchema = z.object({
  /** The ID that all parts of one bundle share; see {@link bundleId}. */
  id: digestSchema,
  part: z.int().min(1).max(PARTS_MAX),
  parts: z.int().min(1).max(PARTS_MAX),
  /** The size of this part's file. */
  sizeBytes: z.int().nonnegative(),
  /** The digest of the content in this part, for naming a damaged part. */
  checksum: digestSchema,
})
export type Label = z.infer<typeof labelSchema>

/** Encodes a label at a fixed size, so that it can be written after the rest of the part. */
export function encodeLabel({ id, part, parts, sizeBytes, checksum }: Label): Uint8Array {
  const text = JSON.stringify({ version: FILE_VERSION, id, part, parts, sizeBytes, checksum })
  return tarMember({ path: LABEL_NAME }, Buffer.from(`${text.padEnd(BLOCK_BYTES - 1)}\n`))
}

export function bundleId(checksums: readonly Digest[], head: BundleHead): Digest {
  return sha256(Buffer.from([...checksums, sha256(head.manifest), sha256(head.signature)].join()))
}

/** Returns the path of a part of a split bundle, such as `shop.skein.002`. */
export function partPath(base: string, part: number): string {
  return `${base}.${String(part).padStart(String(PARTS_MAX).length, '0')}`
}

/** Removes the part number from a path. */
export function basePath(path: string): string {
  return path.replace(/\.\d{3}$/, '')
}

/**
 * Finds the files that are named like parts of `base`, by part number. Case is ignored, because FAT
 * file systems may change it, but an exact match wins.
 */
export async function findParts(base: string): Promise<ReadonlyMap<number, string>> {
  const wanted = basename(base)
  const parts = new Map<number, string>()
  for (const name of await readdir(dirname(base))) {
    const stem = basePath(name)
    if (stem === name || stem.toLowerCase() !== wanted.toLowerCase()) continue
    const part = Number(name.slice(stem.length + 1))
    if (stem === wanted || !parts.has(part)) parts.set(part, join(dirname(base), name))
  }
  return parts
}
