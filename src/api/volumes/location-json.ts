/** The responses of `GET /skein/volumes` and `GET /skein/volumes/{name}/locations`. */

/**
 * - `live`: a service uses it, or will when it next runs.
 * - `copy`, `leftover`: unchanged since it was copied here, or moved away from here.
 * - `abandoned`: a service left it behind, or its live volume lacks writes that this one has.
 * - `unused`: the services use a volume of this name on another node.
 * - `standalone`: it belongs to no service.
 */
export const VOLUME_ROLES = [
  'live',
  'copy',
  'leftover',
  'abandoned',
  'unused',
  'standalone',
] as const

export type VolumeRole = (typeof VOLUME_ROLES)[number]

/** A volume on one node. */
export interface VolumeLocationJson {
  readonly Name: string
  readonly NodeID: string
  readonly Node: string
  readonly NodeState: 'up' | 'down' | 'removed'
  readonly Role: VolumeRole
  readonly Services: readonly string[]
  /** If the volume is unchanged since it was copied, the time of its snapshot. */
  readonly TakenAt?: string | undefined
  /** For a copy or a leftover, the ID of the node that has the original. */
  readonly CopyOf?: string | undefined
}

export interface LocationsJson {
  /** The node that answered. Its ID is empty outside a swarm. */
  readonly NodeID: string
  readonly IsManager: boolean
  /** False if that node is out of touch with the leader, so that volumes may have moved. */
  readonly IsCurrent: boolean
  readonly Locations: readonly VolumeLocationJson[]
}

export interface ListedVolumeJson extends VolumeLocationJson {
  /**
   * `missing` means that the node lacks a service's volume. With `unknown`, the node did not
   * respond, and the entry is what the swarm last knew.
   */
  readonly Presence: 'present' | 'missing' | 'unknown'
  readonly Labels: Readonly<Record<string, string>>
  /** Set if it has driver options, so that its files are stored elsewhere. */
  readonly HasOptions?: boolean
  /** The names of the services and standalone containers that use it. */
  readonly Users: readonly string[]
  readonly SizeBytes?: number | undefined
  /** Newest first. */
  readonly Copies: readonly VolumeLocationJson[]
}

export interface VolumeListJson {
  readonly Volumes: readonly ListedVolumeJson[]
  readonly Warnings: readonly string[]
}
