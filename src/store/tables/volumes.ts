/**
 * The table of volumes: the data that each node has reported on its disk. A node writes only its
 * own records, and only for volumes that have an identity (`specs/volume-version.ts`). A record can
 * lag behind the disk, so whoever has the data checks it again before acting on it.
 */
import { isDeepStrictEqual } from 'node:util'
import { identifierFrom } from '../../base/identifiers.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { requiredFormat } from '../features.ts'
import { includes, volumeVersion, type VolumeVersion } from '../specs/volume-version.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, oneOf, optional, textUpTo, time } from '../transactions/shape.ts'

/**
 * - `live`: a task has written to this branch.
 * - `changed`: only something else has, such as a standalone container or a restore.
 * - `copy`: unchanged since it was copied from `otherNodeId`.
 * - `leftover`: unchanged since it was moved to `otherNodeId`.
 * - `removed`: a user has removed it. The leader deletes the record once it has taken note. The
 *   record of a volume that has vanished for any other reason is deleted by its node.
 */
const VOLUME_STATES = ['live', 'changed', 'copy', 'leftover', 'removed'] as const

/** What a node knows about one of its volumes. */
export interface VolumeReport {
  readonly version: VolumeVersion
  readonly state: (typeof VOLUME_STATES)[number]
  /** Set for a copy or a leftover. */
  readonly otherNodeId?: string
  /** For a copy or a leftover, the wall-clock time of its snapshot. A copy of it has the same. */
  readonly takenMs?: number
  /**
   * Set while the node does not report a pair's routine copies. The volume may then have any later
   * generation of this branch, and `takenMs` is absent. Requires the `laggingReports` feature.
   */
  readonly isLagging?: true
}

export interface StoredVolume extends StoredObject, VolumeReport {
  readonly nodeId: string
  readonly name: string
}

export const volumes: TableDefinition<StoredVolume, 'volumeId' | 'name' | 'nodeId'> = {
  since: requiredFormat('volumeIdentities'),
  indexes: {
    volumeId: ({ version }) => version.volumeId,
    name: ({ name }) => name,
    nodeId: ({ nodeId }) => nodeId,
  },
  shape: fields({
    id: identifier,
    nodeId: identifier,
    name: textUpTo(255),
    version: volumeVersion,
    state: oneOf(VOLUME_STATES),
    otherNodeId: optional(identifier),
    takenMs: optional(time),
  }),
}

export function storedVolumeId(nodeId: string, name: string): string {
  return identifierFrom('volume', `${nodeId} ${name}`)
}

/** Returns only the fields that are reported to the swarm. */
export function reportFields(report: VolumeReport): VolumeReport {
  const { version, state, otherNodeId, takenMs, isLagging } = report
  return { version, state, ...withoutUndefined({ otherNodeId, takenMs, isLagging }) }
}

/**
 * Returns the report that must replace the `stored` one, if any, once the disk has `found`. While
 * a pair copies the volume routinely, one lagging report stands for all later generations.
 */
export function nextReport(
  stored: VolumeReport,
  found: VolumeReport,
  isRoutine: boolean,
): VolumeReport | undefined {
  if (isDeepStrictEqual(reportFields(stored), found)) return undefined
  const { takenMs: _takenMs, ...timeless } = found
  const isSameRole = stored.state === found.state && stored.otherNodeId === found.otherNodeId
  const isSameBranch = stored.version.branch === found.version.branch
  if (!isRoutine || !isSameRole || !isSameBranch || !includes(found.version, stored.version))
    return found
  return stored.isLagging === true ? undefined : { ...timeless, isLagging: true }
}

/** Whether nothing has written to the volume since it was copied or moved. */
export function isUnchangedCopy({ state }: Pick<VolumeReport, 'state'>): boolean {
  return state === 'copy' || state === 'leftover'
}
