/** Lets a copy recognise a volume that has not changed since its last scan, without a manifest. */
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import { encodeManifest } from '../../volumes/scanning/manifest.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'
import type { VolumeSummary } from '../../volumes/scanning/scan-file.ts'
import type { Listing, ScanOptions, VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { layerOfBytes } from './memory-layer.ts'

interface Known {
  readonly labels?: Volume['labels'] | undefined
  /** The digest of the listing's manifest. */
  readonly manifest: Digest
}

export function summaryOf(
  { entries, skippedFiles }: Listing,
  { labels, manifest }: Known,
): VolumeSummary {
  return {
    manifest,
    labels: JSON.stringify({ labels }),
    fingerprint: entries.fingerprint,
    sizeBytes: entries.dataBytes,
    skippedFiles,
  }
}

/** Scans a volume and builds its manifest. The caller saves the scan. */
export async function scanAndSummarise(
  scanner: VolumeScanner,
  { labels }: Volume,
  signal: AbortSignal,
): Promise<{ entries: EntryList; layer: ChunkSource; summary: VolumeSummary }> {
  const listing = await scanner.scan({ signal })
  const { entries } = listing
  const layer = await layerOfBytes(encodeManifest({ labels, entries }))
  const summary = summaryOf(listing, { labels, manifest: layer.indexDigest })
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
