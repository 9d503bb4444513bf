/** Lets a copy recognise a volume that has not changed since its last scan, without a manifest. */
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import { encodeManifest } from '../../volumes/scanning/manifest.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'
import type { VolumeSummary } from '../../volumes/scanning/scan-file.ts'
import type { CheckOptions, Listing, VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { layerOfBytes } from './memory-layer.ts'

interface Known {
  readonly labels?: Volume['labels'] | undefined
  /** The digest of the listing's manifest. */
  readonly manifest: Digest
}

export async function summaryOf(
  { entries, skippedFiles }: Listing,
  { labels, manifest }: Known,
): Promise<VolumeSummary> {
  return {
    manifest,
    labels: JSON.stringify({ labels }),
    fingerprint: await entries.fingerprint(),
    sizeBytes: entries.dataBytes,
    skippedFiles,
  }
}

/** Builds a volume's manifest, after {@link currentSummary}. The caller saves the scan. */
export async function scanAndSummarise(
  scanner: VolumeScanner,
  { labels }: Volume,
  signal: AbortSignal,
): Promise<{ entries: EntryList; layer: ChunkSource; summary: VolumeSummary }> {
  const before = scanner.summary
  const listing = await scanner.scan({ signal, followsCheck: true })
  const { entries } = listing
  const layer = await layerOfBytes(encodeManifest({ labels, entries }))
  const manifest = layer.indexDigest
  const summary =
    before?.manifest === manifest
      ? { ...before, skippedFiles: listing.skippedFiles }
      : await summaryOf(listing, { labels, manifest })
  scanner.summarise(summary)
  return { entries, layer, summary }
}

/** Returns the summary of the last scan if it still describes the volume. */
export async function currentSummary(
  scanner: VolumeScanner,
  { labels }: Pick<Volume, 'labels'>,
  options: CheckOptions,
): Promise<VolumeSummary | undefined> {
  const { summary } = scanner
  const isCurrent =
    (await scanner.isUnchanged(options)) && summary?.labels === JSON.stringify({ labels })
  return isCurrent ? summary : undefined
}
