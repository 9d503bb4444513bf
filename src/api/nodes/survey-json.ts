/** The responses of `GET /skein/mesh` and `GET /skein/nodes/{id}/storage`. */

/** The link between two nodes. */
export interface MeshLink {
  /** The IDs of the two ends, in ascending order. */
  readonly Nodes: readonly [string, string]
  /** `none` means that one end needs the link and cannot open it. */
  readonly Way: 'direct' | 'relayed' | 'none'
  /** The ID of the node that relays the link. */
  readonly Via?: string
  readonly IsMetered: boolean
  /** Round-trip time. */
  readonly DelayMs?: number
  /** The packets of both directions. Only for direct links. */
  readonly Loss?: {
    readonly SentPackets: number
    readonly RepeatedPackets: number
    /** The longer of the periods over which the two ends counted. */
    readonly PeriodMs: number
  }
  /** The age of the oldest reading that the figures are based on. */
  readonly AgeMs: number
}

export interface MeshReport {
  readonly Links: readonly MeshLink[]
  readonly Warnings: readonly string[]
}

export interface NodeStorage {
  readonly AgeMs: number
  readonly DiskUsedBytes: number
  readonly DiskSizeBytes: number
  /** Largest first. */
  readonly Images: readonly {
    readonly Digest: string
    readonly Tags: readonly string[]
    readonly SizeBytes: number
  }[]
  readonly Transfers: readonly {
    readonly Image: string
    readonly DoneBytes: number
    /** Zero until the manifest has arrived. */
    readonly TotalBytes: number
    /** The names of the nodes, or the registry, that the image is coming from. */
    readonly Sources: readonly string[]
  }[]
}

export interface StorageReport {
  /** Absent if the node did not report, in which case a warning says why. */
  readonly Storage?: NodeStorage
  readonly Warnings: readonly string[]
}
