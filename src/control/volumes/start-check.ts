/**
 * Decides, on a task's node, whether the task may start on the volumes that are on the disk. It
 * reads only the node's replica, so it also guards the restarts of a node that is cut off.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { features } from '../../store/features.ts'
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import { slotVolumesId, type VolumeClaim } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type VolumeReport } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { formatVolumes, hasOptions, mountsWithData, volumeNames } from '../model/task-volumes.ts'
import {
  claimsOf,
  findMismatch,
  findShortfall,
  isNewer,
  isRolledBackFrom,
  mismatchText,
  reportsNamed,
  substituteVolumeId,
  type Mismatch,
} from './claims.ts'
import { globalClaim } from './global-volumes.ts'
import { hostnameOf } from './move-text.ts'
import { sitesOfVolume } from './reported-volumes.ts'
import { dataOfTask, type TaskData } from './slot-data.ts'
import { findSlotData } from './volume-records.ts'

/** The volumes that a task mounts as local data, by name. Undefined if there is none on disk. */
type FoundVolumes = ReadonlyMap<string, VolumeReport | undefined>

/** What the node must do to a volume before the task uses it. */
export type VolumeStep =
  /** Start a new branch, because newer data with the same branch exists or has existed. */
  | { readonly type: 'branch' }
  /** Set any existing volume aside, and create an empty one with this ID. */
  | { readonly type: 'start-empty'; readonly volumeId: string }

type StartVerdict =
  | { readonly type: 'wait'; readonly reason: string; readonly volumes: readonly string[] }
  /** A volume without a step is used as it is, or created if it is missing. */
  | { readonly type: 'start'; readonly steps: ReadonlyMap<string, VolumeStep> }

/** One of the volumes that the slot claims, and what the task's node has under its name. */
interface Check {
  readonly task: Task
  readonly data: TaskData
  readonly claim: VolumeClaim
  readonly found: VolumeReport | undefined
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
  const data = dataOfTask(store, task)
  // The identity of a volume with options is not stored on the device that has its files.
  const plain = mountsWithData(task.spec).filter((mount) => !hasOptions(mount))
  const names = volumeNames(store, task, plain)
  const checks = (data ? claimsOf(data.record) : []).flatMap((claim): Check[] => {
    const { name } = claim
    if (!data?.isChecked || !names.includes(name)) return []
    // The pair has overtaken any choice that the replica still holds for its volumes.
    const own = verified?.includes(name) ? { name } : claim
    return [{ task, data, claim: own, found: found.get(name), verified }]
  })
  const globalObstacle = (name: string): string | undefined => {
    const expected = globalClaim(store, task, name)
    const shortfall = expected && findShortfall(found.get(name), expected)
    return shortfall && mismatchText(store, name, shortfall)
  }
  const causeOf = (name: string): string | undefined => {
    if (task.slot === 0) return globalObstacle(name)
    const check = checks.find(({ claim }) => claim.name === name)
    return check ? obstacle(check) : siteObstacle(store, task, name, found.get(name))
  }
  const held = names.map((name) => ({ name, cause: causeOf(name) })).filter(({ cause }) => cause)
  const subject = `waiting for its data: node ${hostnameOf(store, task.nodeId)}`
  if (held.length > 0) {
    const reason = `${subject} ${held.map(({ cause }) => cause).join(' and ')}`
    return { type: 'wait', reason, volumes: held.map(({ name }) => name) }
  }
  const givenUp = data?.record.claims?.filter(({ choice }) => choice === 'empty') ?? []
  const awaited = requiredVolumes(store, task.spec).filter((name) => {
    return !found.get(name) && !givenUp.some((claim) => claim.name === name)
  })
  if (awaited.length > 0) {
    const lack = `does not have the external ${formatVolumes(awaited)}`
    // No data has been lost, so there is nothing to fail over to or to accept.
    return {
      type: 'wait',
      reason: `${subject} ${lack}; create, copy or restore it there`,
      volumes: [],
    }
  }
  const steps = checks.flatMap((check) => {
    const step = stepFor(check)
    return step === undefined ? [] : [[check.claim.name, step] as const]
  })
  return { type: 'start', steps: new Map(steps) }
}

/** Whether the task's slot has already had data in the volume, on any node. */
export function expectsData(store: StoreView, task: Task, volume: string): boolean {
  const data = findSlotData(store, task)
  return data !== undefined && claimsOf(data).some(({ name }) => name === volume)
}

/** Completes the sentence "node NAME …" if the task must wait for the volume. */
function obstacle(check: Check): string | undefined {
  const { task, data, claim, found, verified } = check
  const { store, record, current, policy } = data
  const { name, choice } = claim
  const mayStartEmpty = policy.onLoss === 'copy-or-empty' && verified === undefined
  if (verified?.includes(name))
    return isRolledBack(check) ? mismatchText(store, name, { type: 'older' }) : undefined
  if (task.nodeId === current.nodeId) {
    const mismatch = findMismatch(store, record, claim, found)
    const waits = mismatch && (!mayStartEmpty || choice || hasBetterData(data, mismatch))
    return waits ? mismatchText(store, name, mismatch) : undefined
  }
  // The leader has placed the task away from its data on purpose.
  return mayStartEmpty || choice === 'empty' ? undefined : failoverObstacle(check)
}

/** A node that has only just joined can get a task before it has reported its volumes. */
function siteObstacle(
  store: StoreView,
  { nodeId, site }: Task,
  name: string,
  found: VolumeReport | undefined,
): string | undefined {
  if (site === undefined || found === undefined) return undefined
  const { volumeId } = found.version
  const sites = sitesOfVolume(store, nodeId, name, { includesFormer: true, volumeId })
  const isForeign = sites.length > 0 && !sites.includes(site)
  return isForeign ? `has another site's data in ${formatVolumes([name])}` : undefined
}

function failoverObstacle({ task, data, claim, found }: Check): string | undefined {
  if (data.policy.onLoss === 'wait' || !data.isFailingOverTo(task.nodeId))
    return `is not node ${data.current.hostname}, which has ${formatVolumes([claim.name])}`
  // A copy is expected to be older than the claim.
  const shortfall = findShortfall(found, claim.version)
  if (shortfall === undefined || shortfall.type === 'older') return undefined
  return mismatchText(data.store, claim.name, shortfall)
}

/** The slot's claim stands in for the report of a standby that fell silent while it lagged. */
function isRolledBack({ data: { store, record }, claim: { name }, found }: Check): boolean {
  const claims = features(store).laggingReports ? claimsOf(record) : []
  const known = [...reportsNamed(store, name), ...claims.filter((claim) => claim.name === name)]
  return isRolledBackFrom(
    known.flatMap(({ version }) => version ?? []),
    found,
  )
}

/** Even a task that may start empty does not do so while better data is known to exist. */
function hasBetterData({ store, record }: TaskData, { type }: Mismatch): boolean {
  if (type === 'superseded' || type === 'moved') return true
  return (record.copies ?? []).some(({ nodeId }) => store.get('nodes', nodeId) !== undefined)
}

function stepFor({ task, data, claim, found }: Check): VolumeStep | undefined {
  const [{ store }, { name, version: claimed, choice }] = [data, claim]
  if (choice === 'empty' && claimed !== undefined) {
    const volumeId = emptyVolumeId(task, data, claimed.volumeId)
    return found?.version.volumeId === volumeId ? undefined : { type: 'start-empty', volumeId }
  }
  if (found === undefined) {
    if (claimed !== undefined || task.nodeId !== data.current.nodeId) return undefined
    const recordId = slotVolumesId(task.serviceName, task.slot)
    return { type: 'start-empty', volumeId: substituteVolumeId(store, recordId, name) }
  }
  // A copy starts a new branch anyway when it is written.
  if (isUnchangedCopy(found)) return undefined
  const reports = reportsNamed(store, name)
  const known = [...reports.map(({ version }) => version), claimed ?? []].flat()
  const isBehind = known.some((version) => isNewer(version, found.version))
  // An operator may have chosen older data than that of a silent node, which must not lose its own.
  const mayBeBehind = choice !== undefined && reports.some(({ isLagging }) => isLagging)
  return isBehind || mayBeBehind ? { type: 'branch' } : undefined
}

/**
 * Several nodes may carry out one choice before the leader hears of the first. If their volumes had
 * the same identity, a copy of one would replace the other's writes.
 */
function emptyVolumeId({ nodeId }: Task, { current }: TaskData, chosenId: string): string {
  return nodeId === current.nodeId ? chosenId : identifierFrom('empty', `${chosenId} ${nodeId}`)
}
