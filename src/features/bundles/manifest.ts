/**
 * A bundle's manifest, which describes everything in it. The trust repository is signed for the
 * manifest's digest, and a copy of the repository is stored next to it.
 */
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import { bundleHeaderSchema, manifestDigest } from '../../trust/tuf/bundles.ts'
import { isBundleSigned } from '../../trust/tuf/catalogue-changes.ts'
import { verifyRepository, type Repository } from '../../trust/tuf/repository.ts'
import { BundleFile } from './file/bundle-file.ts'
import { contentSchema } from './file/content.ts'
import { templateSchema } from './template/template.ts'

/**
 * A new format is only for a change that older releases must not ignore. They would deploy a
 * Compose project by Swarm's rules.
 */
export const MANIFEST_FORMATS = { swarm: 1, compose: 2 } as const

const TEXT_BYTES_MAX = 16 * 1024 * 1024

const manifestSchema = bundleHeaderSchema.extend({
  schemaVersion: z.literal(Object.values(MANIFEST_FORMATS)),
  /** The bundle whose chunks were left out. */
  base: z
    .object({
      name: z.string(),
      version: z.int(),
      digest: z.string(),
      release: z.string().optional(),
    })
    .optional(),
  /** The version of Skein in `content.files`, which are named after their architectures. */
  release: z.string().optional(),
  template: templateSchema,
  content: contentSchema,
})

const repositorySchema = z.object({
  roots: z.array(z.string()),
  timestamp: z.string(),
  snapshot: z.string(),
  targets: z.string(),
})

export type Manifest = z.output<typeof manifestSchema>

/** A bundle that agrees with its own metadata. Whether that can be trusted is still open. */
export interface Bundle {
  readonly file: BundleFile
  readonly manifest: Manifest
  /** The manifest, exactly as it was signed. */
  readonly text: string
  readonly digest: string
  readonly repository: Repository
}

export function encodeHead(text: string, files: RepositoryFiles): BundleFile['head'] {
  return { manifest: zstdCompressSync(text), signature: zstdCompressSync(JSON.stringify(files)) }
}

/** Reads the manifest, but not the content. @throws INVALID_ARGUMENT, NEWER_FORMAT */
export async function openBundle(path: string): Promise<Bundle> {
  const file = await BundleFile.open(path)
  const damaged = (cause?: unknown): SwarmError => {
    const problem =
      'the manifest does not match its signature, so the file is damaged or was changed'
    return new SwarmError('INVALID_ARGUMENT', `${path}: ${problem}`, { cause })
  }
  let head: ReturnType<typeof decodeHead>
  try {
    head = decodeHead(file.head)
  } catch (cause) {
    throw damaged(cause)
  }
  const { text, json, repository } = head
  if (json.schemaVersion > MANIFEST_FORMATS.compose) {
    const problem = 'a newer release of Skein created this bundle; upgrade Skein first'
    throw new SwarmError('NEWER_FORMAT', `${path}: ${problem}`)
  }
  const { data: manifest, error } = manifestSchema.safeParse(json)
  const digest = manifestDigest(text)
  if (manifest === undefined) throw damaged(error)
  if (!isBundleSigned(repository.catalogue, { name: manifest.name, digest })) throw damaged()
  return { file, manifest, text, digest, repository }
}

function decodeHead({ manifest, signature }: BundleFile['head']): {
  readonly text: string
  readonly json: { readonly schemaVersion: number }
  readonly repository: Repository
} {
  const text = decompress(manifest)
  const json = z.looseObject({ schemaVersion: z.int() }).parse(JSON.parse(text))
  const files = repositorySchema.parse(JSON.parse(decompress(signature)))
  return { text, json, repository: verifyRepository(files) }
}

function decompress(bytes: Uint8Array): string {
  return zstdDecompressSync(bytes, { maxOutputLength: TEXT_BYTES_MAX }).toString('utf8')
}

export function bundleName({ name, version }: Pick<Manifest, 'name' | 'version'>): string {
  return `${name} version ${version}`
}
