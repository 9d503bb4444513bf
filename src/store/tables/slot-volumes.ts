/**
 * The table of slot volumes: which node-local volumes each slot of a replicated service claims, and
 * on which node. What the nodes really have is in `volumes.ts`. The leader writes a record when a
 * task with such a volume starts (`control/services/record-starts.ts`). Like the volumes, a record
 * outlives its tasks, its slot and its service. It also lists the copies that a failover may use,
 * and the state of a move.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, maybe, natural, oneOf, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'
import { volumeVersion, type VolumeVersion } from '../specs/volume-version.ts'

/** Volumes on one node. */
export interface VolumeLocation {
  readonly nodeId: string
  /** Kept for messages about a node that has been removed. */
  readonly hostname: string
  /** Volume names, with templates expanded. */
  readonly volumes: readonly string[]
}

/** Data that a slot no longer uses. */
export interface AbandonedLocation extends VolumeLocation {
  /** Set for a copy that was newer than the data with which the slot continued. */
  readonly isCopy?: true
}

/** A copy of one of a slot's volumes, which is the volume of the same name on another node. */
export interface VolumeCopy {
  readonly nodeId: string
  readonly volume: string
  /** The node that the copy's marker names: where the data came from, or where it was moved to. */
  readonly sourceNodeId: string
  /** When the snapshot was taken, by the wall clock of the manager that recorded it. */
  readonly takenMs: number
  /** The store's index when the copy was recorded. It orders copies without any clock. */
  readonly index: number
  /** Set if a move left the copy, as opposed to a user or a schedule asking for it. */
  readonly isLeftover?: true
}

/** The data that a slot expects under a name. */
export interface VolumeClaim {
  readonly name: string
  /** The volume must be this version or descend from it. If absent, it only has to exist. */
  readonly version?: VolumeVersion
  /**
   * An operator's decision, until a task has started: to use whatever the node has, or to create an
   * empty volume with the ID in `version`.
   */
  readonly choice?: 'existing' | 'empty'
  /** Set if a user has removed the volume from the slot's node, and only other holders are left. */
  readonly isRemoved?: true
}

/** A volume that the slot no longer mounts, and that a rollback would need. */
export interface EarlierVolume extends Pick<VolumeClaim, 'name' | 'version'> {
  readonly nodeId: string
  readonly hostname: string
  readonly isNodeRevoked?: true
}

const MOVE_PHASES = ['blocked', 'first-copy', 'final-copy', 'checking', 'checked'] as const

/** A slot's way to another node. `control/planner/move-planner.ts` describes the phases. */
export interface VolumeMove {
  readonly phase: (typeof MOVE_PHASES)[number]
  /** Empty while the move is blocked. */
  readonly toNodeId: string
  /** Why the move is blocked, or why the last attempt failed. */
  readonly error?: string
  /** Set if the error comes from a check, and not from a copy. */
  readonly isCheckError?: true
  /** The destinations that have failed so far (`control/volumes/move-steps.ts`). */
  readonly failedNodeIds?: readonly string[]
}

/** The location of one slot's data. */
export interface SlotVolumes extends StoredObject {
  /** Empty once the service has been removed. */
  readonly serviceId: string
  readonly slot: number
  /** The location where the slot last ran. */
  readonly current: VolumeLocation
  /** Earlier locations, oldest first. They are kept until a user accepts the move. */
  readonly abandoned: readonly AbandonedLocation[]
  /** Volumes that were renamed to make way for a copy. Also kept until a user accepts the move. */
  readonly renamed?: readonly VolumeLocation[]
  /** Present if the slot continued with a copy, until a user accepts the move. */
  readonly usedCopy?: { readonly takenMs: number; readonly ageMs: number }
  /** Oldest first. Never on the current node. */
  readonly copies?: readonly VolumeCopy[]
  /** Why the scheduled copy has failed or is overdue. */
  readonly copyError?: string
  /** Nodes that refused a copy because they have other data under the same name, oldest first. */
  readonly occupiedNodeIds?: readonly string[]
  readonly move?: VolumeMove
  // The remaining fields require the `volumeIdentities` feature.
  /** Read it with `claimsOf`. A name without a claim may be created. */
  readonly claims?: readonly VolumeClaim[]
  /** Oldest first. */
  readonly earlier?: readonly EarlierVolume[]
  /** The names under which a task has found other data, until a user accepts that. */
  readonly replaced?: readonly string[]
  /** Branches on other nodes whose writes a user has given up. */
  readonly dismissedBranches?: readonly string[]
  /** Set once the current node has lacked the data for long enough to fail over. */
  readonly isMissing?: true
  /** Set from when the slot has found a partner's volumes until one of its tasks has started. */
  readonly isNewcomer?: true
  /** Set if the current node was revoked, so that no member is trusted to have its data. */
  readonly isNodeRevoked?: true
  /** The node of the slot's standby. It stays if the slot is removed before the pair has ended. */
  readonly standbyNodeId?: string
  /** The names that a user has accepted to be other volumes than those of the slot's partners. */
  readonly separate?: readonly string[]
  /** The site that the slot is bound to. Requires `siteReplicas`, as does the next field. */
  readonly site?: string
  /** The IDs of the volumes that the slot has used at its site, wherever they are now. */
  readonly siteVolumeIds?: readonly string[]
}

/** A record without the slot that it belongs to. */
export type SlotData = Omit<SlotVolumes, 'id' | 'meta' | 'serviceId' | 'slot'>

const location = fields({ nodeId: identifier, hostname: text, volumes: listOf(text) })

const copy = fields({
  nodeId: identifier,
  volume: text,
  sourceNodeId: identifier,
  takenMs: natural,
  index: natural,
})

const claim = { name: text, version: maybe(volumeVersion) }

type Index = 'serviceId' | 'nodeId' | 'copyNodeId' | 'name'

export const slotVolumes: TableDefinition<SlotVolumes, Index> = {
  since: requiredFormat('slotVolumes'),
  indexes: {
    serviceId: (record) => record.serviceId,
    nodeId: (record) => record.current.nodeId,
    name: ({ current, earlier = [] }) => [
      ...new Set([...current.volumes, ...earlier.map(({ name }) => name)]),
    ],
    copyNodeId({ copies = [], abandoned }) {
      const all = [...copies, ...abandoned.filter(({ isCopy }) => isCopy)]
      return [...new Set(all.map(({ nodeId }) => nodeId))]
    },
  },
  shape: fields({
    id: identifier,
    serviceId: text,
    slot: natural,
    current: location,
    abandoned: listOf(location),
    renamed: maybe(listOf(location)),
    usedCopy: maybe(fields({ takenMs: natural, ageMs: natural })),
    copies: maybe(listOf(copy)),
    copyError: maybe(text),
    occupiedNodeIds: maybe(listOf(identifier)),
    move: maybe(fields({ phase: oneOf(MOVE_PHASES), toNodeId: text, error: maybe(text) })),
    claims: maybe(listOf(fields(claim))),
    earlier: maybe(listOf(fields({ ...claim, nodeId: identifier, hostname: text }))),
    replaced: maybe(listOf(text)),
    dismissedBranches: maybe(listOf(text)),
    separate: maybe(listOf(text)),
    site: maybe(text),
    siteVolumeIds: maybe(listOf(text)),
  }),
}

/** Derives a record's ID from the service's name, so that a recreated service finds its data. */
export function slotVolumesId(serviceName: string, slot: number): string {
  return identifierFrom('slot volumes', `${serviceName} ${slot}`)
}
