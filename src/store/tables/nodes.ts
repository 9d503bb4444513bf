/** The table of nodes, the members of the swarm. */
import { SwarmError } from '../../base/errors.ts'
import { genericResources } from '../specs/reserved-resources.ts'
import type { GenericResource } from '../specs/generic-resources.ts'
import {
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  oneOf,
  record,
  text,
} from '../transactions/shape.ts'
import type { NodeSpec } from '../specs/spec.ts'
import { withSpecVersion } from '../specs/spec-version.ts'
import type { StoredObject, TableDefinition, TableWrites } from '../table-definition.ts'

/** What a node says of itself; it proposes a new one when it changed. */
export interface NodeDescription {
  readonly hostname: string
  /** Docker's names: `linux`, `x86_64`. */
  readonly platform: { readonly os: string; readonly architecture: string }
  readonly resources: {
    readonly nanoCpus: number
    readonly memoryBytes: number
    /** As its operator says; absent: none. */
    readonly generic?: readonly GenericResource[]
  }
  /** Skein's version. */
  readonly engineVersion: string
  readonly engineLabels: Readonly<Record<string, string>>
  /** How this node runs tasks, and why so: `crun+conmon`, `process` … */
  readonly executor: {
    readonly name: string
    readonly isolation: string
    readonly reason: string
    /**
     * The isolation that its operator would have to allow (`daemon --isolation`) for new services
     * to run here. Until then it goes on with those that the swarm had before its first upgrade,
     * if it ran some, and else its `name` is `none`. Absent: whatever can run here may.
     */
    readonly needs?: 'chroot' | 'copy' | undefined
    /** Whether a running task can get other configs. */
    readonly canReload?: boolean | undefined
  }
  /** How this node balances: `ipvs`, `nftables`, `userspace`, and why so. */
  readonly balancer: { readonly name: string; readonly reason: string }
  /**
   * Addresses by which this host speaks to others, of both families, in order; absent: an older
   * daemon's. What comes from them through another node's published port is masqueraded there.
   */
  readonly addresses?: readonly string[]
  /** Whether tasks on encrypted networks can run here; absent: an older daemon, or they cannot. */
  readonly encrypts?: boolean
}

/** A member of the swarm. `id` derives from its key and never changes. */
export interface Node extends StoredObject {
  readonly spec: NodeSpec
  /** libp2p peer id (`12D3Koo…`): the node's public key. */
  readonly peerId: string
  /** Where peers dial it, best first: multiaddrs without the `/p2p/` part. Hints, not identity. */
  readonly addresses: readonly string[]
  /** Host part of the advertised address, as `docker node inspect` shows it. */
  readonly advertiseHost: string
  readonly description: NodeDescription
  /** `down`: the leader has had no link to it for the grace period. Written on changes only. */
  readonly status: { readonly state: 'unknown' | 'ready' | 'down'; readonly message: string }
  /**
   * Proof that a manager belongs to the cluster: the root key's signature over the manager's peer
   * id (`identity/certificate.ts`). Absent on workers.
   */
  readonly certificate?: Uint8Array
  /** The node's container subnet, CIDR, from the cluster's pool; set by the allocator. */
  readonly subnet?: string
  /** Index at which `spec` changed last; see `spec-version.ts`. */
  readonly specVersion?: number
}

/** The least shape of a {@link NodeDescription}. */
export const nodeDescription = fields({
  hostname: text,
  platform: fields({ os: text, architecture: text }),
  resources: fields({ nanoCpus: natural, memoryBytes: natural, generic: genericResources }),
  engineLabels: record,
  addresses: maybe(listOf(text)),
})

export const nodes: TableDefinition<Node, 'name' | 'peerId'> = {
  indexes: {
    name: (node) => node.spec.Name ?? node.description.hostname,
    peerId: (node) => node.peerId,
  },
  unique: {
    index: 'peerId',
    conflictMessage: (node) => `node ${node.id}: peer id ${node.peerId} is taken`,
  },
  shape: fields({
    id: identifier,
    spec: fields({
      Role: oneOf(['manager', 'worker']),
      Availability: oneOf(['active', 'pause', 'drain']),
      Labels: maybe(record),
    }),
    peerId: text,
    addresses: listOf(text),
    advertiseHost: text,
    description: nodeDescription,
    status: fields({ state: oneOf(['unknown', 'ready', 'down']), message: text }),
    subnet: maybe(text),
  }),
  complete: withSpecVersion,
  check: assertManagerStays,
}

/** Two managers demoted at the same time, each seeing the other, would leave nobody in charge. */
function assertManagerStays({ written, stored, allStored }: TableWrites<Node>): void {
  const demotes = [...written].some(([id, node]) => isManager(stored(id)) && !isManager(node))
  if (!demotes) return
  const kept = allStored().some((node) => isManager(node) && !written.has(node.id))
  if (kept || [...written.values()].some(isManager)) return
  throw new SwarmError('FAILED_PRECONDITION', 'attempting to demote the last manager of the swarm')
}

function isManager(node: Node | undefined): boolean {
  return node?.spec.Role === 'manager'
}
