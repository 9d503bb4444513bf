/** Lets a copy recognise a volume that has not changed since its last scan, without a manifest. */
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import {
  encodeManifest,
  fingerprintOf,
  totalBytes,
  type Entry,
} from '../../volumes/scanning/manifest.ts'
import type { VolumeSummary } from '../../volumes/scanning/scan-file.ts'
import type { Listing } from '../../volumes/scanning/tree-listing.ts'
import type { ScanOptions, VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { layerOfBytes } from './memory-layer.ts'

interface Known {
  readonly labels?: Volume['labels'] | undefined
  /** The digest of the listing's manifest. */
  readonly manifest: Digest
  readonly fingerprint?: string
}

export async function summaryOf(
  { entries, skippedFiles }: Listing,
  { labels, manifest, fingerprint }: Known,
): Promise<VolumeSummary> {
  return {
    manifest,
    labels: JSON.stringify({ labels }),
    fingerprint: fingerprint ?? (await fingerprintOf(entries)),
    sizeBytes: totalBytes(entries),
    skippedFiles,
  }
}

/** Scans a volume and builds its manifest. The caller saves the scan. */
export async function scanAndSummarise(
  scanner: VolumeScanner,
  { labels }: Volume,
  signal: AbortSignal,
): Promise<{ entries: readonly Entry[]; layer: ChunkSource; summary: VolumeSummary }> {
  const listing = await scanner.scan({ signal })
  const { entries } = listing
  const layer = await layerOfBytes(await encodeManifest({ labels, entries }))
  const summary = await summaryOf(listing, { labels, manifest: layer.indexDigest })
  scanner.summarise(summary)
  return { entries, layer, summary }
}

/** Returns the summary of the last scan if it still describes the volume. */
export async function currentSummary(
  scanner: VolumeScanner,
  { labels }: Pick<Volume, 'labels'>,
  options: ScanOptions,
): Promise<VolumeSummary | undefined> {
  const { summary } = scanner
  const isCurrent =
    summary?.labels === JSON.stringify({ labels }) && (await scanner.isUnchanged(options))
  return isCurrent ? summary : undefined
}
