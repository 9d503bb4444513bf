/**
 * Reasons with reports that omit a pair's routine copies (docs/internals/volumes.md). Such a report
 * is only a lower bound. Ending the pair asks both of its nodes for their exact versions, and each
 * answers with a report that no longer lags.
 */
import { findPair, partnerOf } from '../../store/specs/standby.ts'
import type { VolumeVersion } from '../../store/specs/volume-version.ts'
import type { SlotData, VolumeCopy } from '../../store/tables/slot-volumes.ts'
import { isUnchangedCopy, storedVolumeId, type VolumeReport } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isUp } from '../model/node-condition.ts'

/** The `takenMs` of a recorded copy whose node has yet to say when it was taken. */
export const UNKNOWN_TIME_MS = 0

/**
 * Returns the version to assume when comparing a volume with `other`. A primary whose report lags
 * is ahead of everything that was copied from its branch. If `other` has itself written to that
 * branch, the two reports describe the same disk.
 */
export function assumedVersion(report: VolumeReport, other?: VolumeReport): VolumeVersion {
  const { version, isLagging } = report
  const isSameDisk = other?.version.branch === version.branch && !isUnchangedCopy(other)
  if (isLagging !== true || isUnchangedCopy(report) || isSameDisk) return version
  return { ...version, generation: Number.MAX_SAFE_INTEGER }
}

/**
 * Returns a node that was in a pair with the data, and whose answer the leader must await. A node
 * that is down is not awaited: its copy cannot be used, and nothing that it has is given up.
 */
export function awaitedNodeId(store: StoreView, data: SlotData): string | undefined {
  const unanswered = (data.claims ?? []).flatMap(({ name, version, choice }) => {
    if (choice !== undefined) return []
    return store.find('volumes', 'name', name).filter((report) => {
      if (report.isLagging !== true || report.version.volumeId !== version?.volumeId) return false
      return isUp(store, report.nodeId) && !isInPair(store, report.nodeId, name)
    })
  })
  const unrecorded = data.copies?.find((copy) => answeredTimeMs(store, copy) !== undefined)
  return (unanswered[0] ?? unrecorded)?.nodeId
}

function isInPair(store: StoreView, nodeId: string, name: string): boolean {
  return store.find('slotVolumes', 'name', name).some((record) => {
    const pair = findPair(store, record)
    return pair !== undefined && partnerOf(pair, nodeId) !== undefined
  })
}

/**
 * Adds what former standbys have answered to the list of copies. Such a copy has ranked as the
 * newest until now, so the copies of its volume trade their ranks to match their generations.
 */
export function withAnswers<T extends SlotData>(store: StoreView, data: T): T {
  const { copies = [] } = data
  if (copies.every((copy) => answeredTimeMs(store, copy) === undefined)) return data
  const generationOf = (copy: VolumeCopy): number =>
    reportOfCopy(store, copy)?.version.generation ?? 0
  const ranked = [...Map.groupBy(copies, ({ volume }) => volume).values()].flatMap((group) => {
    const indexes = group.map(({ index }) => index).toSorted((a, b) => a - b)
    return group
      .toSorted((a, b) => generationOf(a) - generationOf(b))
      .map((copy, rank) => {
        const takenMs = answeredTimeMs(store, copy) ?? copy.takenMs
        return { ...copy, takenMs, index: indexes[rank] ?? copy.index }
      })
  })
  return { ...data, copies: ranked.toSorted((a, b) => a.index - b.index) }
}

function answeredTimeMs(store: StoreView, copy: VolumeCopy): number | undefined {
  const takenMs = copy.takenMs === UNKNOWN_TIME_MS ? reportOfCopy(store, copy)?.takenMs : undefined
  return takenMs === UNKNOWN_TIME_MS ? undefined : takenMs
}

function reportOfCopy(store: StoreView, { nodeId, volume }: VolumeCopy): VolumeReport | undefined {
  return store.get('volumes', storedVolumeId(nodeId, volume))
}
