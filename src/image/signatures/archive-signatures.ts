/**
 * Loads the signatures in an archive. Skein's archives have them in files of their own
 * (`archives/archive-writer.ts`). Other tools, such as `cosign save`, list them in `index.json`.
 */
import * as z from 'zod'
import { ignoreCode } from '../../base/errors.ts'
import type { Archive } from '../archives/archive.ts'
import { signaturesPath } from '../archives/archive-images.ts'
import { SIGNATURES_MAX, signaturesOf, tryDecodeJson } from '../oci/cosign-signature.ts'
import type { ImageSignature } from '../oci/cosign-signature.ts'
import type { Digest } from '../oci/digest.ts'
import type { SignatureStore } from '../storage/signature-store.ts'
import {
  countSignatures,
  decodeLayers,
  decodeReferrers,
  possibleBundles,
  readSignatures,
  type Entry,
} from './signature-manifests.ts'

interface ArchiveContent {
  /** The indexes and manifests of the archive's images. */
  readonly documents: ReadonlySet<Digest>
  /** The entries of `index.json` that belong to cosign. */
  readonly attachments: readonly Digest[]
}

/** Stores the signatures of the archive's images, and returns the lines to print. */
export async function loadSignatures(
  store: SignatureStore,
  archive: Archive,
  { documents, attachments }: ArchiveContent,
): Promise<readonly string[]> {
  const listed: ImageSignature[] = []
  let skipped = 0
  for (const attachment of attachments) {
    const layers = await layersOf(archive, attachment)
    listed.push(...(await readSignatures(layers, (digest) => archive.document(digest))))
    skipped += layers.length
  }
  let loaded = 0
  for (const digest of documents) {
    const file = await archive.readFile(signaturesPath(digest))
    const saved = file === undefined ? [] : (tryDecodeJson(z.array(z.unknown()), file) ?? [file])
    const signatures = signaturesOf(digest, [...listed, ...saved]).slice(-SIGNATURES_MAX)
    await store.add(digest, signatures, 'direct')
    loaded += signatures.length
    skipped += saved.length - signatures.length
  }
  const reason = 'attestations, damaged signatures and signatures of other images are not kept'
  return [
    ...(skipped > 0 ? [`Skipped ${skipped} of the archive's cosign entries: ${reason}`] : []),
    ...(loaded > 0 ? [`Loaded ${countSignatures(loaded)}`] : []),
  ]
}

/** Returns the layers of a manifest, or of the manifests in a list of referrers. */
async function layersOf(archive: Archive, digest: Digest): Promise<readonly Entry[]> {
  const bytes = await archive.document(digest).catch(ignoreCode('NOT_FOUND'))
  if (bytes === undefined) return []
  const layers = [...(decodeLayers(bytes) ?? [])]
  for (const referrer of possibleBundles(decodeReferrers(bytes) ?? [])) {
    const manifest = await archive.document(referrer.digest).catch(ignoreCode('NOT_FOUND'))
    layers.push(...((manifest && decodeLayers(manifest)) ?? []))
  }
  return layers
}
