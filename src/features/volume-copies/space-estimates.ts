/** Estimates and checks the disk space that the destination of a copy needs for a volume. */
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { sizeText } from '../../formats/size-text.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import type { ChunkPlan, ComparedFile } from './chunk-plan.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { ENTRY_BYTES, canPatch, entriesToBuild, measure, type Sharing } from './file-reuse.ts'

const ENTRIES_PER_SLICE = 200

/** The part of `IncomingVolume` that the estimates depend on. */
export interface MeasuredVolume {
  readonly isUpToDate: boolean
  readonly belongsToPair: boolean
  readonly isKept: boolean
  readonly sharing: Sharing
  /** The plan for the last manifest, once it is known. */
  readonly plan: ChunkPlan | undefined
  existingBytes(signal: AbortSignal): Promise<number>
}

/** The least free space that the last manifest needs. */
export async function leastBytes(volume: MeasuredVolume, signal: AbortSignal): Promise<number> {
  if (volume.isUpToDate) return 0
  const plan = defined(volume.plan, 'a chunk plan')
  // The estimate ignores compression, so it is only for a pair, which would retry forever.
  if (!volume.isKept || !volume.belongsToPair) return plan.missingBytes
  const unreceivedBytes =
    (await sumOver(plan, 'none', (file) => measure(file).dataBytes)) - plan.receivedBytes
  if (volume.sharing === 'none') return unreceivedBytes
  return Math.min(unreceivedBytes, await ampleBytes(volume, signal))
}

/** A generous estimate of the free space that another attempt needs. It works at any step. */
export async function ampleBytes(volume: MeasuredVolume, signal: AbortSignal): Promise<number> {
  const { plan, sharing } = volume
  if (plan === undefined)
    return volume.isKept && sharing === 'none' ? await volume.existingBytes(signal) : 0
  const bytesToBuild = (file: ComparedFile): number => {
    const { dataBytes, changedBytes } = measure(file)
    return sharing !== 'none' && canPatch(file) ? 2 * changedBytes : dataBytes + ENTRY_BYTES
  }
  return plan.missingBytes + (await sumOver(plan, sharing, bytesToBuild))
}

async function sumOver(
  plan: ChunkPlan,
  sharing: Sharing,
  bytesOf: (file: ComparedFile) => number,
): Promise<number> {
  const slices = new StepSlices(ENTRIES_PER_SLICE)
  let bytes = 0
  for (const numbered of entriesToBuild(plan, sharing)) {
    const file = plan.compare(numbered)
    bytes += bytesOf(file)
    await slices.maybeYield(1 + file.entry.segments.length)
  }
  return bytes
}

/** Deletes replaceable data if necessary. @throws STORAGE_FULL */
export async function assertSpace(
  disk: DiskSpace,
  bytes: number,
  signal: AbortSignal,
): Promise<void> {
  const free = bytes === 0 ? 0 : Math.max(0, await disk.reclaim(bytes, { signal }))
  if (bytes <= free) return
  const detail = `the copy needs ${sizeText(bytes)}, and ${sizeText(free)} is free`
  throw new SwarmError('STORAGE_FULL', `not enough disk space: ${detail}`)
}
