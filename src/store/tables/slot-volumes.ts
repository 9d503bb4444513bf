/**
 * The table of slot volumes: which node holds the node-local volumes of each slot of a replicated
 * service. The leader writes a record when a task with such a volume starts
 * (`control/volumes/volume-records.ts`). Like the volumes, a record outlives its tasks, its slot
 * and its service.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** Volumes on one node. */
export interface VolumeLocation {
  readonly nodeId: string
  /** Kept for messages about a node that has been removed. */
  readonly hostname: string
  /** Volume names, with templates expanded. */
  readonly volumes: readonly string[]
}

/** The location of one slot's data. */
export interface SlotVolumes extends StoredObject {
  /** Empty once the service has been removed. */
  readonly serviceId: string
  readonly slot: number
  /** The location where the slot last ran. */
  readonly current: VolumeLocation
  /** Earlier locations, oldest first. They are kept until a user accepts the move. */
  readonly abandoned: readonly VolumeLocation[]
}

const location = fields({ nodeId: identifier, hostname: text, volumes: listOf(text) })

export const slotVolumes: TableDefinition<SlotVolumes, 'serviceId' | 'nodeId'> = {
  since: requiredFormat('slotVolumes'),
  indexes: { serviceId: (record) => record.serviceId, nodeId: (record) => record.current.nodeId },
  shape: fields({
    id: identifier,
    serviceId: text,
    slot: natural,
    current: location,
    abandoned: listOf(location),
  }),
}

/** Derives a record's ID from the service's name, so that a recreated service finds its data. */
export function slotVolumesId(serviceName: string, slot: number): string {
  return identifierFrom('slot volumes', `${serviceName} ${slot}`)
}
