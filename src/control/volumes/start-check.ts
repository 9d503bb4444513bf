/**
 * Decides, on a task's node, whether the task may start on the volumes that are on the disk. It
 * reads only the node's replica, so it also guards the restarts of a node that is cut off.
 */
import { features } from '../../store/features.ts'
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import { slotVolumesId, type SlotData, type VolumeClaim } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type VolumeReport } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import {
  claimsOf,
  findMismatch,
  isNewer,
  mismatchText,
  reportsNamed,
  substituteVolumeId,
  type Mismatch,
} from './claims.ts'
import { globalMismatch } from './global-volumes.ts'
import { hostnameOf } from './move-text.ts'
import { driverOptions, formatVolumes, localMounts, volumeNames } from '../model/task-volumes.ts'
import { policyOf } from './volume-policy.ts'
import { findSlotData, volumeView } from './volume-records.ts'

/** The volumes that a task mounts as local data, by name. Undefined if there is none on disk. */
export type FoundVolumes = ReadonlyMap<string, VolumeReport | undefined>

/** What the node must do to a volume before the task uses it. */
export type VolumeStep =
  /** Start a new branch, because newer data with the same branch exists or has existed. */
  | { readonly type: 'branch' }
  /** Set any existing volume aside, and create an empty one with this ID. */
  | { readonly type: 'start-empty'; readonly volumeId: string }

export type StartVerdict =
  | { readonly type: 'wait'; readonly reason: string; readonly volumes: readonly string[] }
  /** A volume without a step is used as it is, or created if it is missing. */
  | { readonly type: 'start'; readonly steps: ReadonlyMap<string, VolumeStep> }

const START: StartVerdict = { type: 'start', steps: new Map() }

interface Situation {
  readonly store: StoreView
  readonly task: Task
  readonly data: SlotData
  /** Whether the task must not start without its data. */
  readonly isStrict: boolean
  readonly isPinned: boolean
  readonly verified: readonly string[] | undefined
}

/**
 * `task` must have its volume options decrypted. `verified` is set if the task belongs to a pair,
 * and lists the volumes that hold the pair's data, whatever the slot's record says.
 */
export function checkStart(
  store: StoreView,
  task: Task,
  found: FoundVolumes,
  verified?: readonly string[],
): StartVerdict {
  const verdict = checkClaims(store, task, found, verified)
  if (verdict.type === 'wait') return verdict
  const missing = requiredVolumes(store, task.spec).filter((name) => !found.get(name))
  if (missing.length === 0) return verdict
  const claims = findSlotData(volumeView(store), task)?.claims ?? []
  const awaited = missing.filter(
    (name) => !claims.some((claim) => claim.name === name && claim.choice === 'empty'),
  )
  if (awaited.length === 0) return verdict
  const reason =
    `waiting for its data: node ${hostnameOf(store, task.nodeId)} does not have the external ` +
    `${formatVolumes(awaited)}; create, copy or restore it there`
  // No data has been lost, so there is nothing to fail over to or to accept.
  return { type: 'wait', reason, volumes: [] }
}

function checkClaims(
  store: StoreView,
  task: Task,
  found: FoundVolumes,
  verified: readonly string[] | undefined,
): StartVerdict {
  const view = volumeView(store)
  const service = store.get('services', task.serviceId)
  if (service === undefined || !features(store).volumeIdentities) return START
  // The identity of a volume with options is not stored on the device that has its files.
  const plain = localMounts(task.spec).filter((m) => Object.keys(driverOptions(m)).length === 0)
  const names = volumeNames(store, task, plain)
  if (task.slot === 0) {
    const causeOf = (name: string): string | undefined => {
      const mismatch = globalMismatch(store, task, name, found.get(name))
      return mismatch && mismatchText(store, name, mismatch)
    }
    return (
      maybeWait(
        store,
        task,
        names.map((name) => [name, causeOf(name)]),
      ) ?? START
    )
  }
  const data = findSlotData(view, task)
  if (data === undefined) return START
  const { onLoss } = policyOf(view, service, data)
  const isStrict = onLoss !== 'copy-or-empty' || verified !== undefined
  const situation = { store, task, data, isStrict, verified, isPinned: onLoss === 'wait' }
  const claims = claimsOf(data)
    .filter(({ name }) => names.includes(name))
    // The pair has moved on since any choice that the replica still holds for these volumes.
    .map((claim): VolumeClaim => (verified?.includes(claim.name) ? { name: claim.name } : claim))
  const causes = claims.map(
    (claim) => [claim.name, obstacle(situation, claim, found.get(claim.name))] as const,
  )
  const wait = maybeWait(store, task, causes)
  if (wait !== undefined) return wait
  const steps = claims.flatMap((claim) => {
    const step = stepFor(situation, claim, found.get(claim.name))
    return step === undefined ? [] : [[claim.name, step] as const]
  })
  return { type: 'start', steps: new Map(steps) }
}

/** Whether the task's slot has already had data in the volume, on any node. */
export function expectsData(store: StoreView, task: Task, volume: string): boolean {
  const data = task.slot === 0 ? undefined : findSlotData(volumeView(store), task)
  return data !== undefined && claimsOf(data).some(({ name }) => name === volume)
}

function maybeWait(
  store: StoreView,
  { nodeId }: Task,
  causes: readonly (readonly [name: string, cause: string | undefined])[],
): StartVerdict | undefined {
  const held = causes.filter(([, cause]) => cause !== undefined)
  if (held.length === 0) return undefined
  const text = held.map(([, cause]) => cause).join(' and ')
  const reason = `waiting for its data: node ${hostnameOf(store, nodeId)} ${text}`
  return { type: 'wait', reason, volumes: held.map(([name]) => name) }
}

/** Completes the sentence "node NAME …" if the task must wait for the volume. */
function obstacle(
  situation: Situation,
  claim: VolumeClaim,
  found: VolumeReport | undefined,
): string | undefined {
  const { store, task, data, isStrict } = situation
  const { name, version, choice } = claim
  if (situation.verified?.includes(name)) {
    const isOlder = found !== undefined && isRolledBack(store, name, found)
    return isOlder ? mismatchText(store, name, { type: 'older' }) : undefined
  }
  if (task.nodeId === data.current.nodeId) {
    const mismatch = findMismatch(store, data, claim, found)
    const waits = mismatch && (choice !== undefined || mustWait(situation, mismatch))
    return waits ? mismatchText(store, name, mismatch) : undefined
  }
  // The leader has placed the task away from its data on purpose.
  if (!isStrict || choice === 'empty') return undefined
  if (!isFailover(situation))
    return `is not node ${data.current.hostname}, which has ${formatVolumes([name])}`
  if (found === undefined) return mismatchText(store, name, { type: 'missing' })
  const isSameVolume = (version ?? found.version).volumeId === found.version.volumeId
  return isSameVolume ? undefined : mismatchText(store, name, { type: 'different' })
}

/** Only this node writes to its branch, so a later generation elsewhere proves a loss here. */
function isRolledBack(store: StoreView, name: string, found: VolumeReport): boolean {
  if (isUnchangedCopy(found)) return false
  return reportsNamed(store, name).some(({ version }) => {
    return version.branch === found.version.branch && isNewer(version, found.version)
  })
}

function isFailover({ task, data: { move }, isPinned }: Situation): boolean {
  return !isPinned && move?.phase === 'checked' && move.toNodeId === task.nodeId
}

/** Even a task that may start empty does not do so while better data is known to exist. */
function mustWait({ store, data, isStrict }: Situation, { type }: Mismatch): boolean {
  if (isStrict || type === 'superseded' || type === 'moved') return true
  return (data.copies ?? []).some(({ nodeId }) => store.get('nodes', nodeId) !== undefined)
}

function stepFor(
  { store, task, data }: Situation,
  { name, version: claimed, choice }: VolumeClaim,
  found: VolumeReport | undefined,
): VolumeStep | undefined {
  if (choice === 'empty' && claimed !== undefined) {
    const { volumeId } = claimed
    return found?.version.volumeId === volumeId ? undefined : { type: 'start-empty', volumeId }
  }
  if (found === undefined) {
    if (claimed !== undefined || task.nodeId !== data.current.nodeId) return undefined
    const recordId = slotVolumesId(task.serviceName, task.slot)
    return { type: 'start-empty', volumeId: substituteVolumeId(store, recordId, name) }
  }
  // A copy starts a new branch anyway when it is written.
  if (isUnchangedCopy(found)) return undefined
  const known = [...reportsNamed(store, name).map(({ version }) => version), claimed ?? []].flat()
  const isBehind = known.some((version) => isNewer(version, found.version))
  return isBehind ? { type: 'branch' } : undefined
}
