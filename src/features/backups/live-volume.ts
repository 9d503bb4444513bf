/** Checks that a volume on this node holds its service's current data. The store may lag behind. */
import { SwarmError } from '../../base/errors.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { claimsOf, findMismatch, mismatchText } from '../../control/volumes/claims.ts'
import { isExternalVolume, type Volume } from '../../store/specs/local-volume.ts'
import type { Backup } from '../../store/tables/backups.ts'
import { missingVolumesOf, type Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { mountedStorageError, type VolumeStore } from '../../volumes/volume-store.ts'
import type { SavedVolume } from './snapshots.ts'

interface Sources {
  readonly store: StoreView
  readonly volumes: VolumeStore
  readonly localTasks: () => readonly Task[]
}

export interface LiveVolume extends Pick<SavedVolume, 'id' | 'branches'> {
  readonly volume: Volume
}

/** Hold the volume exclusively. @throws ABORTED, FAILED_PRECONDITION */
export async function findLiveVolume(
  { store, volumes, localTasks }: Sources,
  { nodeId, serviceId, slot }: Backup,
  name: string,
): Promise<LiveVolume> {
  const notLive = (reason: string): SwarmError =>
    new SwarmError('ABORTED', `volume ${name} ${reason}`)
  const isAwaited = [...localTasks(), ...store.find('tasks', 'nodeId', nodeId)].some((task) => {
    return shouldRun(task) && missingVolumesOf(task).includes(name)
  })
  if (isAwaited) throw notLive('lacks the data that its task is waiting for')
  const paired = await volumes.pairs?.examine(name)
  if (paired?.obstacle !== undefined) throw new SwarmError('ABORTED', `the node ${paired.obstacle}`)
  const identity = await volumes.identities.ensure(name)
  const volume = await volumes.find(name)
  if (volume !== undefined && isExternalVolume(volume.options)) throw mountedStorageError(name)
  if (volume === undefined || identity === undefined) throw notLive('is missing')
  if (isUnchangedCopy(identity)) throw notLive('is only a copy')
  // An idle job or a service that is scaled down has no task that would wait for its data.
  const record = store.find('slotVolumes', 'serviceId', serviceId).find((one) => one.slot === slot)
  // A pair knows of takeovers that the record lacks.
  if (record !== undefined && paired === undefined) {
    if (record.current.nodeId !== nodeId) throw notLive('has moved to another node')
    const claim = claimsOf(record).find((one) => one.name === name)
    const mismatch = claim && findMismatch(store, record, claim, identity)
    if (mismatch) throw new SwarmError('ABORTED', `the node ${mismatchText(store, name, mismatch)}`)
  }
  const { volumeId: id, ancestors, branch } = identity.version
  return { volume, id, branches: [...ancestors.map((ancestor) => ancestor.branch), branch] }
}
