/**
 * One volume on the source of a copy. Chunks are read from the volume itself, and are left out of a
 * pack if they have changed since the scan. Only the chunks that are new in the final pass are set
 * aside, in an unlinked file, so the space needed depends on the rate of change and not the size.
 * With reflinks, that pass only clones the large files, and they are read after the pause.
 */
import type { FileHandle } from 'node:fs/promises'
import { SwarmError } from '../../base/errors.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import { openUnlinkedFile } from '../../host/files/unlinked-file.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import { writeAt } from '../../image/storage/write-at.ts'
import type { Volume } from '../../store/specs/local-volume.ts'
import { NO_ENTRIES } from '../../volumes/scanning/entry-list.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import { MANIFEST_BYTES_MAX, encodeManifest } from '../../volumes/scanning/manifest.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { VolumeSummary } from '../../volumes/scanning/scan-file.ts'
import { currentSummary, summaryOf } from './volume-summary.ts'
import { layerOfBytes, memoryLayer } from './memory-layer.ts'
import type { PackPart } from './messages.ts'
import {
  HASHED_BYTES_PER_SLICE,
  SEGMENT_BYTES,
  chunksOf,
  keyOf,
  readAt,
} from '../../volumes/scanning/segments.ts'
import type { Chunk, Segment } from '../../volumes/scanning/segments.ts'
import { mayClone } from '../../volumes/shared-extents.ts'
import { SnapshotClones } from './snapshot-clones.ts'
import type { SourceVersion } from './source-version.ts'
import { VolumeReader } from './volume-reader.ts'
import type { Listing, ScanOptions, VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { PACK_BYTES_MAX, PACK_CHUNKS_MAX } from './methods.ts'

const NO_FILES: Listing = { entries: NO_ENTRIES, skippedFiles: 0 }

/** Each part may need a block of the manifest to be decompressed. */
const PARTS_PER_SLICE = 100

type WantedChunk = Chunk & { readonly entry: Entry }

export class OutgoingVolume implements AsyncDisposable {
  readonly volume: Volume
  readonly version: SourceVersion
  /** Undefined until it is published, and if the destination already has it. */
  manifest: ChunkSource | undefined
  #listing: Listing = NO_FILES
  /** The first check of the stored summary, which runs while the destination opens its session. */
  #earlyCheck: { readonly result: Promise<unknown>; cancel(): Promise<unknown> } | undefined
  readonly #scanner: VolumeScanner
  readonly #spoolDirectory: string
  readonly #reserve: DiskReserve
  /** The keys of the chunks that the destination asked for and did not get. */
  #omitted = new PackedMap<true>()
  readonly #spoolOffsets = new PackedMap<number>()
  #spool: FileHandle | undefined
  #spoolBytes = 0
  #usesClones = false
  #clones: SnapshotClones | undefined

  constructor(
    volume: Volume,
    { scanner, version }: { readonly scanner: VolumeScanner; readonly version: SourceVersion },
    spoolDirectory: string,
  ) {
    this.version = version
    this.volume = volume
    this.#scanner = scanner
    this.#spoolDirectory = spoolDirectory
    this.#reserve = new DiskReserve(spoolDirectory)
  }

  beginCheck(closing: AbortSignal): void {
    const unneeded = new AbortController()
    const signal = AbortSignal.any([closing, unneeded.signal])
    const result = currentSummary(this.#scanner, this.volume, { signal })
    const ended = Promise.allSettled([result])
    const cancel = (): Promise<unknown> => {
      unneeded.abort()
      return ended
    }
    this.#earlyCheck = { result, cancel }
  }

  /** A file is flushed when it is cloned, so this writes most of its data back before the pause. */
  async prepareClones(): Promise<void> {
    const { mountpoint } = this.volume
    this.#usesClones = await mayClone(mountpoint)
    if (this.#usesClones) await syncFileSystems([mountpoint])
  }

  /**
   * With `setsAside`, keeps the chunks that the destination cannot have from an earlier scan.
   * `held` is the manifest that the destination's volume matches.
   */
  async scan(
    options: ScanOptions,
    { setsAside, held }: { readonly setsAside: boolean; readonly held: Digest | undefined },
  ): Promise<void> {
    const scanner = this.#scanner
    await scanner.invalidate(this.#omitted)
    this.#omitted = new PackedMap()
    const mayReuse = this.manifest !== undefined || scanner.summary?.manifest === held
    // A final pass cannot rely on a check from before the pause.
    if (options.isUrgent === true) await this.#earlyCheck?.cancel()
    const early = options.isUrgent === true ? undefined : this.#earlyCheck
    this.#earlyCheck = undefined
    if (!mayReuse) await early?.cancel()
    else if (await (early?.result ?? currentSummary(scanner, this.volume, options))) return
    // The previous listing need not stay in memory during the scan.
    this.#listing = NO_FILES
    this.manifest = undefined
    await this.#clones?.[Symbol.asyncDispose]()
    const clones = this.#usesClones ? new SnapshotClones(this.#spoolDirectory) : undefined
    this.#clones = clones
    const keeping = {
      onChange: this.#setAside.bind(this),
      maybeClone: clones?.maybeAdd.bind(clones),
    }
    this.#listing = await scanner.scan({
      ...options,
      ...(setsAside && keeping),
      followsCheck: mayReuse,
    })
  }

  /** Call after the pause. */
  async readClones(options: ScanOptions): Promise<void> {
    await using clones = this.#clones
    const reading = { ...options, onChange: this.#setAside.bind(this) }
    this.#listing = await this.#scanner.readClones(this.#listing, clones?.files ?? [], reading)
  }

  /** Whether the volume has been scanned, and no file has been found to differ since. */
  get seemsUnchanged(): boolean {
    return this.manifest !== undefined && this.#omitted.size === 0
  }

  /** The fingerprint of the last scan. */
  async fingerprint(): Promise<string> {
    return this.#scanner.summary?.fingerprint ?? (await this.#listing.entries.fingerprint())
  }

  /** Saves the last scan, and offers its manifest. @throws RESOURCE_EXHAUSTED */
  async publish(): Promise<VolumeSummary> {
    const summary = this.#scanner.summary ?? (await this.#summarise())
    await this.#scanner.save()
    return summary
  }

  /** Returns undefined if none of the chunks is available. @throws INVALID_ARGUMENT */
  async pack(parts: readonly PackPart[]): Promise<ChunkSource | undefined> {
    const wanted = await this.#resolve(parts)
    const sizeBytes = wanted.reduce((sum, chunk) => sum + chunk.sizeBytes, 0)
    if (sizeBytes > PACK_BYTES_MAX) throw invalidPack()
    await using reader = new VolumeReader(this.volume.mountpoint)
    const bytes = Buffer.allocUnsafeSlow(sizeBytes)
    const keys: string[] = []
    const slices = new StepSlices(HASHED_BYTES_PER_SLICE)
    let end = 0
    reader.expect(wanted.flatMap(({ entry, key }) => (this.#spoolOffsets.has(key) ? [] : entry)))
    for (const { entry, key, offset, sizeBytes: length } of wanted) {
      const chunk = bytes.subarray(end, end + length)
      const spoolOffset = this.#spoolOffsets.get(key)
      if (this.#spool === undefined || spoolOffset === undefined)
        await reader.read(entry.path, chunk, offset)
      else await readAt(this.#spool, chunk, spoolOffset)
      if (keyOf(chunk) === key) {
        keys.push(key)
        end += length
      } else this.#omitted.set(key, true)
      await slices.maybeYield(length)
    }
    return end === 0 ? undefined : memoryLayer(keys.join(''), bytes.subarray(0, end))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#earlyCheck?.cancel()
    await this.#clones?.[Symbol.asyncDispose]()
    await this.#spool?.close()
    if (this.#omitted.size === 0) return
    // If the disk has damaged a file, its stamp is unchanged, and every later copy would fail too.
    await this.#scanner.invalidate(this.#omitted)
    await this.#scanner.save()
  }

  async #summarise(): Promise<VolumeSummary> {
    const { name, labels } = this.volume
    const bytes = encodeManifest({ labels, entries: this.#listing.entries })
    if (bytes.length > MANIFEST_BYTES_MAX)
      throw new SwarmError('RESOURCE_EXHAUSTED', `volume ${name} is too large to be copied`)
    this.manifest = await layerOfBytes(bytes)
    const summary = await summaryOf(this.#listing, { labels, manifest: this.manifest.indexDigest })
    this.#scanner.summarise(summary)
    return summary
  }

  /** Looks up the requested chunks. Their offsets are relative to their files. */
  async #resolve(parts: readonly PackPart[]): Promise<WantedChunk[]> {
    if (parts.reduce((sum, { chunks }) => sum + chunks.length, 0) > PACK_CHUNKS_MAX)
      throw invalidPack()
    const wanted: WantedChunk[] = []
    const slices = new StepSlices(PARTS_PER_SLICE)
    for (const part of parts) {
      const entry = this.#listing.entries.at(part.entry)
      const segment = entry?.segments[part.segment]
      if (entry === undefined || segment === undefined) throw invalidPack()
      const chunks = chunksOf(segment)
      for (const number of part.chunks) {
        const chunk = chunks[number]
        if (chunk === undefined) throw invalidPack()
        const { key, offset, sizeBytes } = chunk
        wanted.push({ key, sizeBytes, entry, offset: segment.index * SEGMENT_BYTES + offset })
      }
      await slices.maybeYield()
    }
    return wanted
  }

  async #setAside(bytes: Buffer, segment: Segment, before?: Segment): Promise<void> {
    const known = new Set(chunksOf(before ?? { keys: '' }).map(({ key }) => key))
    const position = this.#spoolBytes
    const offsets = new Map<string, number>()
    const pieces: Buffer[] = []
    for (const { key, offset, sizeBytes } of chunksOf(segment)) {
      if (known.has(key) || offsets.has(key) || this.#spoolOffsets.has(key)) continue
      offsets.set(key, this.#spoolBytes)
      this.#spoolBytes += sizeBytes
      pieces.push(bytes.subarray(offset, offset + sizeBytes))
    }
    if (pieces.length === 0) return
    await this.#reserve.consume(this.#spoolBytes - position)
    this.#spool ??= await openUnlinkedFile(this.#spoolDirectory)
    await writeAt(this.#spool, Buffer.concat(pieces), position)
    for (const [key, offset] of offsets) this.#spoolOffsets.set(key, offset)
  }
}

function invalidPack(): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', 'pack: too many chunks, or chunks of another snapshot')
}
