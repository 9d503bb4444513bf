/** What the API needs from `backups/`. Both methods run restic on this node. */
import type { ResticSettings } from '../../formats/restic-settings.ts'
import type { Secret } from '../../store/tables/secrets.ts'

/** The name under which the swarm's state is listed. No volume can have it. */
export const STATE_NAME = '(swarm state)'

/** One volume, or the swarm's state, in one snapshot. */
export interface SnapshotJson {
  readonly ID: string
  /** The time of the upload, by the clock of its node. */
  readonly Time: string
  readonly Volume: string
  /** The volume's ID, or the swarm's ID for its state. */
  readonly VolumeID: string
  readonly Size: number
  readonly Service: string
  /** The slot's number, or the host name for a global service. */
  readonly Replica: string
  readonly Node: string
}

export interface RestoreJson {
  readonly Snapshot: SnapshotJson
  readonly Warnings: readonly string[]
  /** The volume that now has the previous data. */
  readonly KeptAs?: string | undefined
  /** The encrypted state, in base64. */
  readonly Data?: string
}

export interface SnapshotRequest {
  readonly settings: ResticSettings
  readonly signal: AbortSignal
}

/** `snapshot` is `latest`, or a prefix of an ID. */
export interface Snapshots {
  /** Lists the snapshots of each volume, oldest first. */
  list(request: SnapshotRequest): Promise<readonly SnapshotJson[]>
  restore(request: SnapshotRequest, volume: string, snapshot: string): Promise<RestoreJson>
  readState(request: SnapshotRequest, snapshot: string): Promise<RestoreJson>
  /** Returns the content of a secret for which one of this node's backups has the key. */
  grantedContent(secret: Secret): Uint8Array | undefined
}

export interface SnapshotComponents {
  readonly snapshots?: () => Promise<Snapshots>
}
