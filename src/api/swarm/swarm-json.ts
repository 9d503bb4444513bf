/** Formats the cluster for `GET /swarm` and `GET /info`, and applies Docker's spec defaults. */
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { tlsInfoJson, type TlsInfoJson } from '../nodes/node-json.ts'
import type { ObjectJson } from '../object-json.ts'

export interface ClusterJson extends ObjectJson {
  readonly Spec: ClusterSpec
  readonly TLSInfo: TlsInfoJson
  readonly RootRotationInProgress: boolean
  readonly DefaultAddrPool: readonly string[] | null
  readonly SubnetSize: number
  readonly DataPathPort: number
}

export interface SwarmJson extends ClusterJson {
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
}

/** Docker's default VXLAN port for overlay networks. */
export const DATA_PATH_PORT = 4789

/** Docker's default subnet size, used when the user does not specify one. */
export const DEFAULT_SUBNET_SIZE = 24

/** Docker's default validity period of a node certificate: 90 days. */
export const CERTIFICATE_EXPIRY_NS = 7_776_000_000_000_000

/** Formats the cluster for `info`. `GET /swarm` adds the join tokens. */
export function clusterJson(cluster: Cluster): ClusterJson {
  return {
    ID: cluster.id,
    Version: { Index: versionOfSpec(cluster) },
    CreatedAt: cluster.meta.createdAt,
    UpdatedAt: cluster.meta.updatedAt,
    Spec: withDefaults(cluster.spec),
    TLSInfo: tlsInfoJson(cluster),
    RootRotationInProgress: false,
    DefaultAddrPool: cluster.addressPools.length === 0 ? null : cluster.addressPools,
    SubnetSize: cluster.subnetSize,
    DataPathPort: cluster.dataPathPort ?? DATA_PATH_PORT,
  }
}

/** Builds the response of `GET /swarm`. */
export function swarmJson(
  cluster: Cluster,
  tokens: { readonly worker: string; readonly manager: string },
): SwarmJson {
  return {
    ...clusterJson(cluster),
    JoinTokens: { Worker: tokens.worker, Manager: tokens.manager },
  }
}

/**
 * Applies Docker's defaults to missing fields, and to fields that Docker's client sends as zero
 * when they are unset.
 */
export function withDefaults(spec: Partial<ClusterSpec>): ClusterSpec {
  return {
    ...spec,
    Name: spec.Name === undefined || spec.Name === '' ? 'default' : spec.Name,
    Labels: spec.Labels ?? {},
    Orchestration: { TaskHistoryRetentionLimit: 5, ...spec.Orchestration },
    Raft: {
      KeepOldSnapshots: 0,
      ...spec.Raft,
      SnapshotInterval: spec.Raft?.SnapshotInterval || 10_000,
      LogEntriesForSlowFollowers: spec.Raft?.LogEntriesForSlowFollowers || 500,
      ElectionTick: spec.Raft?.ElectionTick || 10,
      HeartbeatTick: spec.Raft?.HeartbeatTick || 1,
    },
    Dispatcher: { HeartbeatPeriod: spec.Dispatcher?.HeartbeatPeriod || 5_000_000_000 },
    CAConfig: { NodeCertExpiry: CERTIFICATE_EXPIRY_NS, ...spec.CAConfig },
    TaskDefaults: spec.TaskDefaults ?? {},
    EncryptionConfig: { AutoLockManagers: false, ...spec.EncryptionConfig },
  }
}
