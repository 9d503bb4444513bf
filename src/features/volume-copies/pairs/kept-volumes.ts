/**
 * Removes volumes in which this node has kept one pair's diverged data. They may hold the only copy
 * of acknowledged writes, so one is removed only if a copy cannot otherwise fit, or if a backup
 * cannot and the repository has the data.
 */
import { deadline } from '../../../base/deadline.ts'
import { ignoreCode } from '../../../base/errors.ts'
import { formatVolumes } from '../../../control/model/task-volumes.ts'
import { bytesAboveReserve, spareBytes } from '../../../host/disk-space.ts'
import { syncFileSystems } from '../../../host/files/durable-directory.ts'
import { readMountTable } from '../../../host/mount-table.ts'
import type { Volume } from '../../../store/specs/local-volume.ts'
import type { Backup } from '../../../store/tables/backups.ts'
import { slotKey } from '../../../store/tables/tasks.ts'
import { exclusiveBytes } from '../../../volumes/shared-extents.ts'
import type { SaveOptions } from '../../../volumes/volume-store.ts'
import type { SpaceNeed } from '../incoming-volume.ts'
import { takeoverOf } from './kept-labels.ts'
import type { PairComponents, PairData } from './pair-data.ts'

/** The pair may have no standby while it saves volumes, so one copy waits at most this long. */
const SAVE_TIMEOUT_MS = 10 * 60_000
/** Old images can be deleted only with a leader. A site that is cut off still needs its standby. */
const LEADER_WAIT_MS = 15 * 60_000

interface Goal extends Pick<SpaceNeed, 'followsTakeover'> {
  /** Amounts of free space. The first one that can be reached applies. */
  readonly targets: readonly number[]
  readonly purpose: 'copy' | 'backup'
  readonly backup: Backup | undefined
  readonly signal: AbortSignal
}

/**
 * The standby must be able to take over, so a copy should leave room to stage a backup. One that
 * adds a kept volume should also leave room for the data to grow and for updates.
 */
export function reclaimForCopy(
  components: PairComponents,
  data: PairData,
  { bytes, dataBytes, followsTakeover }: SpaceNeed,
  signal: AbortSignal,
): Promise<void> {
  const { store, nodeId, volumes } = components
  const { pair } = data.local
  const backup = store.find('backups', 'nodeId', nodeId).find((b) => slotKey(b) === slotKey(pair))
  const staging = backup === undefined ? 0 : dataBytes
  const spare = followsTakeover ? spareBytes(volumes.copies.root) : 0
  const targets = [staging + spare, staging, spare, 0].map((extra) => bytes + extra)
  return removeOldest(components, data, {
    targets,
    purpose: 'copy',
    followsTakeover,
    backup,
    signal,
  })
}

/** Frees replaceable data, and then removes the oldest kept volumes. */
export async function removeOldest(
  components: PairComponents,
  data: PairData,
  { targets, purpose, followsTakeover, backup, signal }: Goal,
): Promise<void> {
  const { volumes, clock } = components
  const { root } = volumes.copies
  const fits = async (bytes: number): Promise<boolean> => bytes <= (await bytesAboveReserve(root))
  const mostBytes = Math.max(...targets)
  // Each attempt starts with a lower estimate, which must not end the wait of a higher one.
  if (data.removalWait && (await fits(data.removalWait.bytes))) data.removalWait = undefined
  if (await fits(mostBytes)) return
  const candidates = await findCandidates(components, data, followsTakeover)
  if (candidates.length === 0) return
  const free = await maybeReclaim(components, data, mostBytes, signal)
  if (free === undefined) return
  const removable = candidates.flat().map(({ mountpoint }) => mountpoint)
  const others = (await Promise.all([...data.names, ...data.keptAs].map((n) => volumes.find(n))))
    .flatMap((volume) => volume?.mountpoint ?? [])
    .filter((path) => !removable.includes(path))
  const reachable = free + (await exclusiveBytes(removable, others, signal))
  const target = targets.find((bytes) => bytes <= reachable) ?? -Infinity
  using limit = deadline(clock, SAVE_TIMEOUT_MS, 'saving kept volumes', signal)
  const notices: string[] = []
  for (const branch of candidates) {
    if (await fits(target)) return
    const id = backup && (await maybeSave(components, branch, { backup, signal: limit.signal }))
    signal.throwIfAborted()
    if (purpose === 'backup' && id === undefined) return
    // Saving takes long enough for a user to mount the volumes, or to make room.
    if ((await fits(target)) || !data.policy.removesKept) return
    if (!(await isUnused(components, branch))) continue
    const names = branch.map(({ name }) => name)
    notices.push(
      `${formatVolumes(names)} to make room for a ${purpose}; ${outcomeText(backup, id)}`,
    )
    await remove(components, data, names, notices.join('; and '))
  }
}

/** Returns the free bytes, or undefined while the replaceable data is worth waiting for. */
async function maybeReclaim(
  { diskSpace, clock }: PairComponents,
  data: PairData,
  bytes: number,
  signal: AbortSignal,
): Promise<number | undefined> {
  const wait = data.removalWait ?? { sinceMs: clock.monotonicMs(), bytes }
  const mustExhaust = clock.monotonicMs() - wait.sinceMs < LEADER_WAIT_MS
  const options = { signal, mustExhaust }
  const free = await diskSpace.reclaim(bytes, options).catch(ignoreCode('UNAVAILABLE'))
  if (free === undefined) data.removalWait = { ...wait, bytes }
  else if (mustExhaust || bytes >= wait.bytes) data.removalWait = undefined
  return free
}

/** Returns the volumes of each takeover that may go, oldest first. */
async function findCandidates(
  components: PairComponents,
  data: PairData,
  followsTakeover: boolean,
): Promise<Volume[][]> {
  if (!data.policy.removesKept) return []
  const numbered = data.kept.filter((volume) => takeoverOf(volume) > 0)
  const branches = [...Map.groupBy(numbered, takeoverOf).values()]
  // The newest always stays. After a takeover, that is the data which the copy is setting aside.
  if (!followsTakeover) branches.pop()
  const candidates: Volume[][] = []
  for (const branch of branches) if (await isUnused(components, branch)) candidates.push(branch)
  return candidates
}

async function isUnused({ volumes }: PairComponents, branch: readonly Volume[]): Promise<boolean> {
  const usersOf = await volumes.users()
  const mounts = process.platform === 'linux' ? await readMountTable() : []
  const boundOnHost = mounts.flatMap(({ root }) => root.split('/'))
  return branch.every(({ name }) => {
    return (
      volumes.copies.isUnused(name) && usersOf(name).length === 0 && !boundOnHost.includes(name)
    )
  })
}

/** Returns the snapshot's ID. */
async function maybeSave(
  { volumes, log }: PairComponents,
  branch: readonly Volume[],
  options: SaveOptions,
): Promise<string | undefined> {
  try {
    return await volumes.saveKept?.(branch, options)
  } catch (error) {
    log.warn({ err: error }, 'could not save a kept volume in the backup repository')
    return undefined
  }
}

function outcomeText(backup: Backup | undefined, snapshotId: string | undefined): string {
  if (backup === undefined) return 'the service has no backup repository to save the data in'
  if (snapshotId === undefined) return 'saving the data in the backup repository failed'
  return `the data is in snapshot ${snapshotId}`
}

async function remove(
  { volumes, log }: PairComponents,
  data: PairData,
  names: readonly string[],
  notice: string,
): Promise<void> {
  await data.noteRemoval(notice)
  for (const name of names) await volumes.remove(name)
  log.warn({ volumes: names, notice }, 'removed kept volumes to make room')
  // Btrfs frees the space only with its next commit.
  await syncFileSystems([volumes.copies.root])
  // A disk that was completely full can store the notice only now.
  await data.noteRemoval(notice)
}
