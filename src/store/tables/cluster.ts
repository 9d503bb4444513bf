/** The table of the cluster itself, which has one object. */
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
import { FORMAT_FIRST } from '../format.ts'
import type { ClusterSpec } from '../specs/spec.ts'
import { withSpecVersion } from '../specs/spec-version.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'

/** The cluster itself: one object. Secrets in it are sealed under the data key (`identity/`). */
export interface Cluster extends StoredObject {
  readonly spec: ClusterSpec
  /** Ed25519 public key (32 bytes) whose SHA-256 the join tokens carry. */
  readonly rootPublicKey: Uint8Array
  /**
   * How the root key came to be the present one (`identity/root-succession.ts`); absent: it was
   * never replaced.
   */
  readonly rootSuccessions?: readonly {
    readonly publicKey: Uint8Array
    readonly signature: Uint8Array
  }[]
  /** Root private key and join secrets under the data key, which only managers hold. */
  readonly sealedSecrets: Uint8Array
  /** Pools that nodes' container subnets are cut from, and the length of such a subnet's prefix. */
  readonly addressPools: readonly string[]
  readonly subnetSize: number
  /** The format of new log entries (`format.ts`); absent: 1. Changed by `raiseFormat` alone. */
  readonly format?: number
  /**
   * Index of the entry that raised the format first. What was created before belongs to a swarm of
   * the first release; one that a later release founded raises it with its first entry.
   */
  readonly raisedVersion?: number
  /** Index at which `spec` changed last; see `spec-version.ts`. */
  readonly specVersion?: number
  /**
   * Entries up to this index may hold environments in clear text, from before `sealedSpecs`. Absent
   * while the store itself still does.
   */
  readonly clearUntil?: number
  /** UDP port of the tunnels between nodes; absent: 4789. From format 2 on. */
  readonly dataPathPort?: number
  /** The ingress network that the swarm began with was removed. Absent: it is there. */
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
  complete: completed,
}

function completed(object: Cluster, before: Cluster | undefined): Cluster {
  const next = withFormat(object, before)
  return withSpecVersion(next, before, next.format ?? FORMAT_FIRST)
}

/** Whoever writes the object anew cannot lower the format. */
function withFormat(object: Cluster, before: Cluster | undefined): Cluster {
  const { format, raisedVersion } = before ?? {}
  if (format === undefined || format <= (object.format ?? 0)) return object
  return { ...object, format, ...withoutUndefined({ raisedVersion }) }
}
