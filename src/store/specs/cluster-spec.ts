/** The settings of a swarm, in the form that Docker's API has them. */
import type { Labels, TaskSpec } from './spec.ts'

/** Cluster-wide settings, Docker's `Spec` of `GET /swarm`. */
export interface ClusterSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Orchestration?: { readonly TaskHistoryRetentionLimit?: number }
  readonly Raft?: {
    readonly SnapshotInterval?: number
    readonly KeepOldSnapshots?: number
    readonly LogEntriesForSlowFollowers?: number
    readonly ElectionTick?: number
    readonly HeartbeatTick?: number
  }
  readonly Dispatcher?: { readonly HeartbeatPeriod?: number }
  readonly CAConfig?: {
    readonly NodeCertExpiry?: number
    readonly ExternalCAs?: readonly object[]
    readonly SigningCACert?: string
    readonly SigningCAKey?: string
    /** A counter. Incrementing it requests a new root key. */
    readonly ForceRotate?: number
  }
  readonly TaskDefaults?: { readonly LogDriver?: TaskSpec['LogDriver'] }
  readonly EncryptionConfig?: { readonly AutoLockManagers?: boolean }
  /**
   * A Skein extension that stops every node from asking registries on its own. Requires the
   * `offlineSetting` feature.
   */
  readonly Offline?: boolean
  /**
   * A Skein extension that makes every task wait for its data instead of starting on an empty
   * volume. Requires the `volumeIdentities` feature.
   */
  readonly WaitForVolumes?: boolean
  /**
   * A Skein extension: the number of managers to maintain by promoting candidates. Requires the
   * `managerRepair` feature, as does the next field. Read both with `managerTarget`.
   */
  readonly Managers?: number
  /** How long a manager may be down before it is replaced, in nanoseconds. */
  readonly ManagerTimeout?: number
}
