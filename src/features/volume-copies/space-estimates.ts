/** Estimates and checks the disk space that the destination of a copy needs for a volume. */
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { sizeText } from '../../formats/size-text.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'
import type { ChunkPlan } from './chunk-plan.ts'
import { bytesToBuild, type Sharing } from './tree-builder.ts'

/** The part of `IncomingVolume` that the estimates depend on. */
export interface MeasuredVolume {
  readonly isUpToDate: boolean
  readonly belongsToPair: boolean
  readonly sharing: Sharing
  /** The files of the last manifest, and the plan for their chunks, once both are known. */
  readonly planned: { readonly entries: EntryList; readonly plan: ChunkPlan } | undefined
  existingBytes(signal: AbortSignal): Promise<number>
}

/** The least free space that the last manifest needs. */
export async function leastBytes(volume: MeasuredVolume, signal: AbortSignal): Promise<number> {
  if (volume.isUpToDate) return 0
  const { missingBytes, unreceivedBytes } = defined(volume.planned, 'a chunk plan').plan
  // The estimate ignores compression, so it is only for a pair, which would retry forever.
  if (volume.sharing === 'hard links' || !volume.belongsToPair) return missingBytes
  if (volume.sharing === 'none') return unreceivedBytes
  return Math.min(unreceivedBytes, await ampleBytes(volume, signal))
}

/** A generous estimate of the free space that another attempt needs. It works at any step. */
export async function ampleBytes(volume: MeasuredVolume, signal: AbortSignal): Promise<number> {
  const { planned, sharing } = volume
  if (planned === undefined) return sharing === 'none' ? await volume.existingBytes(signal) : 0
  const { entries, plan } = planned
  return plan.missingBytes + (await bytesToBuild(entries, { plan, sharing }))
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
