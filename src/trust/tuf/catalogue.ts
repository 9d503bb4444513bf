/**
 * The catalogue is what a repository's targets metadata says: the digest that each path is signed
 * for, and the digests that are revoked. A path starts with its kind, as in `images/…`.
 *
 * TUF describes files, so each path is a small file that contains its digest. A signer therefore
 * needs only the digest, and any TUF client can download and verify it.
 */
import { createHash } from 'node:crypto'
import { TargetFile, Targets } from '@tufjs/models'
import * as z from 'zod'

export const DIGEST_PATTERN = /^sha256:[0-9a-f]{64}$/

/** Printable ASCII, without the empty, `.` and `..` segments that would escape from an export. */
const PATH_PATTERN = /^[a-z]+(?:\/(?!\.\.?(?:\/|$))[\w.:+[\]-]+)+$/

const digest = z.string().regex(DIGEST_PATTERN)
const path = z.string().max(512).regex(PATH_PATTERN)
const time = z.iso.datetime()

const entrySchema = z.object({
  digest,
  /** The repository version that added the signature. It orders signatures without a clock. */
  serial: z.int().positive(),
  signedAt: time,
  /** The digests that the path was signed for earlier, newest first. */
  superseded: z.array(digest),
  /** The last version of each bundle that included the path. Absent if it was signed otherwise. */
  bundles: z.record(z.string(), z.int().positive()).exactOptional(),
  /** On a bundle's own path: its earlier versions have given up their paths to make room. */
  prunedBefore: z.int().positive().exactOptional(),
})

const revocationSchema = z.object({ revokedAt: time, reason: z.string().max(200) })

const customSchema = z.object({
  lifetimeSeconds: z.int().positive(),
  revoked: z.record(digest, revocationSchema),
  removed: z.record(path, z.int().positive()),
})

export type Entry = Readonly<z.infer<typeof entrySchema>>
type Revocation = Readonly<z.infer<typeof revocationSchema>>

export interface Catalogue {
  readonly entries: ReadonlyMap<string, Entry>
  /** Revocations by digest. They apply to every path, and are permanent. */
  readonly revoked: ReadonlyMap<string, Revocation>
  /** The version that removed each path, so that an older copy does not bring it back. */
  readonly removed: ReadonlyMap<string, number>
  /** How long newly signed metadata is valid. */
  readonly lifetimeSeconds: number
}

/** A catalogue as plain JSON. */
export const catalogueSchema = customSchema
  .extend({ entries: z.record(path, entrySchema) })
  .transform((json): Catalogue => ({
    entries: new Map(Object.entries(json.entries)),
    revoked: new Map(Object.entries(json.revoked)),
    removed: new Map(Object.entries(json.removed)),
    lifetimeSeconds: json.lifetimeSeconds,
  }))

export function catalogueJson(catalogue: Catalogue): z.input<typeof catalogueSchema> {
  return {
    entries: Object.fromEntries(catalogue.entries),
    revoked: Object.fromEntries(catalogue.revoked),
    removed: Object.fromEntries(catalogue.removed),
    lifetimeSeconds: catalogue.lifetimeSeconds,
  }
}

/** @throws Error if Skein did not write the metadata */
export function readCatalogue({ targets, unrecognizedFields, version }: Targets): Catalogue {
  const entries = Object.fromEntries(Object.values(targets).map((file) => [file.path, file.custom]))
  const parsed = catalogueSchema.safeParse(
    Object.assign({}, unrecognizedFields['skein'], { entries }),
  )
  if (!parsed.success) {
    throw new Error(`targets has an invalid field ${parsed.error.issues[0]?.path.join('.')}`)
  }
  const catalogue = parsed.data
  const signatures = [...catalogue.entries].map(
    ([name, { serial, prunedBefore = 0 }]) => [name, Math.max(serial, prunedBefore)] as const,
  )
  // Such a change would outrank every later one, even after its key has been removed.
  const [ahead] = [...signatures, ...catalogue.removed].find(([, serial]) => serial > version) ?? []
  if (ahead !== undefined) throw new Error(`${ahead} has a serial number above the version`)
  return catalogue
}

export function buildTargets(
  catalogue: Catalogue,
  common: { readonly version: number; readonly specVersion: string; readonly expires: string },
): Targets {
  const { entries, ...skein } = catalogueJson(catalogue)
  const targets = new Targets({ ...common, unrecognizedFields: { skein } })
  for (const [name, custom] of Object.entries(entries)) {
    const description = describeFile(targetContent(custom))
    targets.addTarget(
      new TargetFile({ path: name, ...description, unrecognizedFields: { custom } }),
    )
  }
  return targets
}

/** The content of the file that an entry's path refers to. */
export function targetContent(entry: Entry): string {
  return `${entry.digest}\n`
}

export function describeFile(content: string): { length: number; hashes: { sha256: string } } {
  const sha256 = createHash('sha256').update(content).digest('hex')
  return { length: Buffer.byteLength(content), hashes: { sha256 } }
}
