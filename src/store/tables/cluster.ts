/** The cluster table, which holds a single object. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import {
  byteArray,
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  text,
} from '../transactions/shape.ts'
import { FIRST_FORMAT } from '../format.ts'
import type { ClusterSpec } from '../specs/cluster-spec.ts'
import { withSpecVersion } from '../specs/spec-version.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'

/** The cluster's settings and keys. Its secrets are sealed under the data key (`identity/`). */
export interface Cluster extends StoredObject {
  readonly spec: ClusterSpec
  /** Ed25519 public key (32 bytes). Join tokens contain its SHA-256 hash. */
  readonly rootPublicKey: Uint8Array
  /**
   * The chain that leads to the current root key (`identity/root-succession.ts`). Absent if the key
   * has never been replaced.
   */
  readonly rootSuccessions?: readonly {
    readonly publicKey: Uint8Array
    readonly signature: Uint8Array
  }[]
  /** The root private key and join secrets, sealed under the data key that only managers hold. */
  readonly sealedSecrets: Uint8Array
  /** The pools that nodes' container subnets are allocated from, and the subnets' prefix length. */
  readonly addressPools: readonly string[]
  readonly subnetSize: number
  /** The format of new log entries (`format.ts`). Defaults to 1. Only `raiseFormat` changes it. */
  readonly format?: number
  /**
   * Index of the entry that first raised the format. Objects created before it date from format 1.
   * A swarm created by a later release raises the format in its first entry.
   */
  readonly raisedVersion?: number
  /** Index of the last change to `spec`; see `spec-version.ts`. */
  readonly specVersion?: number
  /**
   * Log entries up to this index may contain clear-text environment variables that were written
   * before the `sealedSpecs` feature was enabled. Absent while the store itself still contains any.
   */
  readonly clearUntil?: number
  /** UDP port of the tunnels between nodes. Defaults to 4789. Supported from format 2 on. */
  readonly dataPathPort?: number
  /** True if the swarm's original ingress network was removed. */
  readonly hasLostIngress?: boolean
}

export const cluster: TableDefinition<Cluster, never> = {
  indexes: {},
  shape: fields({
    id: identifier,
    spec: fields({ Name: text }),
    rootPublicKey: byteArray,
    rootSuccessions: maybe(listOf(fields({ publicKey: byteArray, signature: byteArray }))),
    sealedSecrets: byteArray,
    addressPools: listOf(text),
    subnetSize: natural,
    clearUntil: maybe(natural),
  }),
  complete: completeCluster,
}

function completeCluster(object: Cluster, before: Cluster | undefined): Cluster {
  const next = withFormat(object, before)
  return withSpecVersion(next, before, next.format ?? FIRST_FORMAT)
}

/** Ensures that an update of the object cannot lower the format. */
function withFormat(object: Cluster, before: Cluster | undefined): Cluster {
  const { format, raisedVersion } = before ?? {}
  if (format === undefined || format <= (object.format ?? 0)) return object
  return { ...object, format, ...withoutUndefined({ raisedVersion }) }
}

/** Default UDP port of the overlay's tunnels on every node. */
export const TUNNEL_PORT = 4_789
