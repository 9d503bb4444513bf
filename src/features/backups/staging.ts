/** Makes a local copy of a task's volumes as they were at one moment. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { sizeText } from '../../formats/size-text.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import type { LiveVolume } from './live-volume.ts'
import type { SavedVolume } from './snapshots.ts'
import { StagedVolume } from './staged-volume.ts'
import type { VolumePauses } from '../../containers/volume-pauses.ts'
import { CLONE_HEADROOM, mayClone } from '../../volumes/shared-extents.ts'
import type { VolumeStore } from '../../volumes/volume-store.ts'

/** Passes before the pause. They end early once one of them finds little that has changed. */
const PASSES_MAX = 3
const SMALL_CHANGE_BYTES = 16 << 20
/** Leaves room for what the volumes gain during the backup, and for restic's temporary files. */
const GROWTH_FACTOR = 1.1
const SPACE_CHECK_MS = 500

export interface StagingComponents {
  readonly volumes: VolumeStore
  readonly pauses: Pick<VolumePauses, 'whilePaused'>
  readonly clock: Clock
  readonly diskSpace: DiskSpace
}

interface StagingRequest {
  readonly names: readonly string[]
  /** An empty directory. */
  readonly directory: string
  /** Returns a volume and its ID, or throws if the volume must not be backed up. */
  readonly findLive: (name: string) => Promise<LiveVolume>
  /** The last resort if the copy does not fit. */
  readonly removeKept?: (bytes: number) => Promise<void> | undefined
  readonly signal: AbortSignal
}

export interface StagedCopy {
  /** Has one subdirectory for each volume. */
  readonly directory: string
  readonly volumes: readonly SavedVolume[]
  readonly pausedMs: number
  /** Set if it has clones, which must be deleted once less than this is free. */
  readonly freeBytesMin?: number | undefined
}

/** @throws STORAGE_FULL; ABORTED if a container started or stopped, or a volume was replaced */
export async function stageVolumes(
  components: StagingComponents,
  request: StagingRequest,
): Promise<StagedCopy> {
  const { clock, volumes, diskSpace } = components
  const { names, directory, signal } = request
  const live = await volumes.exclusively(names, () => Promise.all(names.map(request.findLive)))
  const sizes = await Promise.all(live.map(({ volume }) => volumes.spaceUsedBy(volume)))
  const neededBytes = sizes.reduce((sum, size) => sum + size, 0)
  const usesClones = await mayClone(directory)
  const headroomBytes = neededBytes * CLONE_HEADROOM
  await freeSpace(diskSpace, request, usesClones ? headroomBytes : neededBytes)
  /** Once this much has been written instead of cloned, the space for a whole copy is needed. */
  let allowanceBytes = usesClones ? headroomBytes / 2 : Infinity
  const reserve = new DiskReserve(directory)
  const claimSpace = async (bytes: number): Promise<void> => {
    if ((allowanceBytes -= bytes) < 0) {
      allowanceBytes = Infinity
      await freeSpace(diskSpace, request, neededBytes - headroomBytes / 2)
    }
    await reserve.consume(bytes).catch((error: unknown) => {
      throw isSwarmError(error, 'STORAGE_FULL') ? noSpaceError(neededBytes) : error
    })
  }
  const copies = await Promise.all(
    live.map(async ({ volume: { name, mountpoint: source }, id, branches }) => {
      const options = { source, pool: join(directory, 'pools', name), usesClones, claimSpace }
      return { name, id, branches, staged: await StagedVolume.open(clock, options) }
    }),
  )
  const passAll = async (isUrgent: boolean): Promise<number> => {
    let changedBytes = 0
    for (const { staged } of copies) changedBytes += await staged.pass({ signal, isUrgent })
    return changedBytes
  }
  for (let pass = 0; pass < PASSES_MAX; pass++) {
    if ((await passAll(false)) < SMALL_CHANGE_BYTES) break
  }
  // The last pass pauses the containers, so it must not wait for room.
  allowanceBytes = Infinity
  const pausedMs = await volumes.exclusively(names, async () => {
    for (const { name, id } of copies) {
      if ((await request.findLive(name)).id === id) continue
      throw new SwarmError('ABORTED', `volume ${name} was replaced during the backup`)
    }
    const startMs = clock.monotonicMs()
    const count = await components.pauses.whilePaused(names, async () => void (await passAll(true)))
    return count === 0 ? 0 : Math.ceil(clock.monotonicMs() - startMs)
  })
  const trees = join(directory, 'volumes')
  await mkdir(trees)
  for (const { name, staged } of copies) await staged.buildTree(join(trees, name), signal)
  const saved = copies.map(({ name, id, branches, staged }) => {
    return { name, id, branches, sizeBytes: staged.entries.dataBytes }
  })
  const hasClones = copies.some(({ staged }) => staged.hasClones)
  const freeBytesMin = hasClones ? headroomBytes / 4 : undefined
  return { directory: trees, volumes: saved, pausedMs, freeBytesMin }
}

/**
 * Clones take up space as the task overwrites its files, and must not fill its disk.
 * @throws STORAGE_FULL if that is about to happen; the signal's reason
 */
export async function watchSpace(
  clock: Clock,
  { directory, freeBytesMin }: StagedCopy,
  signal: AbortSignal,
): Promise<void> {
  if (freeBytesMin === undefined) return
  while ((await bytesAboveReserve(directory)) >= freeBytesMin)
    await delay(clock, SPACE_CHECK_MS, signal)
  throw new SwarmError('STORAGE_FULL', 'the disk has become nearly full during the backup')
}

/** @throws STORAGE_FULL */
async function freeSpace(
  diskSpace: DiskSpace,
  request: StagingRequest,
  bytes: number,
): Promise<void> {
  const { signal } = request
  if (bytes <= (await diskSpace.reclaim(bytes * GROWTH_FACTOR, { signal }))) return
  await request.removeKept?.(bytes)
  if (bytes > (await diskSpace.reclaim(0, { signal }))) throw noSpaceError(bytes)
}

function noSpaceError(bytes: number): SwarmError {
  const message = `not enough disk space for a temporary copy of ${sizeText(bytes)}`
  return new SwarmError('STORAGE_FULL', message)
}
