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
import type { Limitation } from './node-limitations.ts'
import { siteOf } from '../specs/node-labels.ts'

/** The status message of a node that is down because it announced that it is leaving. */
export const LEFT_MESSAGE = 'left the swarm'
/** The status message of a node that went down without notice. */
export const SILENT_MESSAGE = 'heartbeat failure'
/** The status message of a node whose daemon shut down cleanly. */
export const STOPPED_MESSAGE = 'its daemon was stopped'

/** A runtime that a node offers. Tasks are scheduled on it unless its test task has failed. */
export interface RuntimeReport {
  readonly name: string
  readonly state: 'untried' | 'ready' | 'failed'
  /** Why the test task failed. */
  readonly problem?: string
  /** `container` or `sandbox`. Known once the runtime is ready. */
  readonly isolation?: string
  readonly canReload?: boolean
}

/** A node's description of itself. The node proposes an update whenever these details change. */
export interface NodeDescription {
  readonly hostname: string
  /** Uses Docker's names, such as `linux` and `x86_64`. */
  readonly platform: { readonly os: string; readonly architecture: string }
  readonly resources: {
    readonly nanoCpus: number
    readonly memoryBytes: number
    /** The generic resources that the operator declared, if any. */
    readonly generic?: readonly GenericResource[]
  }
  /** Skein's version. */
  readonly engineVersion: string
  readonly engineLabels: Readonly<Record<string, string>>
  /** How this node runs tasks (`crun+conmon`, `process` …), and the reason for that choice. */
  readonly executor: {
    readonly name: string
    readonly isolation: string
    readonly reason: string
    /**
     * The isolation mode that the operator would have to allow (`daemon --isolation`) for new
     * services to run here. Until it is allowed, a node that has already run tasks only runs the
     * services that predate the swarm's first upgrade, and any other node reports `none` as its
     * executor's `name`. Absent if nothing is restricted.
     */
    readonly needs?: 'chroot' | 'copy' | undefined
    /** Whether the configs of a running task can be replaced. */
    readonly canReload?: boolean | undefined
  }
  /** The runtimes besides the built-in one in `executor`. Older daemons have none. */
  readonly runtimes?: readonly RuntimeReport[]
  /** The runtime of tasks that name none, if the operator has chosen one. */
  readonly defaultRuntime?: string
  /** The device paths that some service asks for and that exist on this node, if any. */
  readonly devices?: readonly string[]
  /** Whether tasks run in a user namespace unless they opt out. */
  readonly remapsByDefault?: boolean
  /** Why the node cannot run tasks in a user namespace. */
  readonly remapProblem?: string
  /** The node's load balancer (`ipvs`, `nftables`, `userspace`), and the reason for that choice. */
  readonly balancer: { readonly name: string; readonly reason: string }
  /**
   * The host's IPv4 and IPv6 source addresses, in order. Older daemons omit them. Other nodes
   * masquerade traffic that arrives at their published ports from these addresses.
   */
  readonly addresses?: readonly string[]
  /**
   * Whether tasks on encrypted networks can run here. Absent if they cannot, as on older daemons.
   */
  readonly encrypts?: boolean
  /**
   * Whether the node stops a task when its lease runs out, even if the daemon is dead or frozen.
   * Absent if it cannot, as on older daemons.
   */
  readonly enforcesLeases?: boolean
  /** Whether the node can enforce the policy's network rules. Absent if it cannot. */
  readonly enforcesNetworkRules?: boolean
  /**
   * Whether the file system of the data directory is nearly full. Absent if it is not, and on older
   * daemons. The free space itself is not reported, because it changes all the time.
   */
  readonly isLowOnDisk?: boolean
  /** Whether that file system is too full to start a task. Absent if it is not. */
  readonly isDiskFull?: boolean
  /** Whether the node's clock is behind its time floor. Absent if it is not. */
  readonly isClockBehind?: boolean
  /** Why the TPM may not unlock this manager after a restart (`--unlock-tpm`). */
  readonly unlockProblem?: string
  /** Lists the SPIFFE identities of the node's tasks that peers will not accept. */
  readonly identityProblem?: string
  /**
   * `power-cut BOOT` or `daemon-crashed BOOT`, until every webhook has an alert about it. The store
   * does not check it. Requires the `restartAlerts` feature.
   */
  readonly uncleanRestart?: string
  /** What the node cannot do for its tasks. Read it with `limitationsOf`. */
  readonly limitations?: readonly Limitation[]
  /** The node's loops that keep failing. Read it with {@link failingLoopsOf}. */
  readonly failingLoops?: readonly FailingLoop[]
}

export interface FailingLoop {
  readonly name: string
  readonly error: string
}

const failingLoopList = listOf(fields({ name: text, error: text }))

/** Older releases store the field unchecked, so it can only be checked when it is read. */
export function failingLoopsOf({ failingLoops = [] }: NodeDescription): readonly FailingLoop[] {
  return failingLoopList(failingLoops) === undefined ? failingLoops : []
}

/** A member of the swarm. Its `id` is derived from its key and never changes. */
export interface Node extends StoredObject {
  readonly spec: NodeSpec
  /** libp2p peer ID (`12D3Koo…`), which encodes the node's public key. */
  readonly peerId: string
  /** Multiaddrs for peers to dial, best first, without `/p2p/`. They are hints, not an identity. */
  readonly addresses: readonly string[]
  /** Host part of the advertised address, as `docker node inspect` shows it. */
  readonly advertiseHost: string
  readonly description: NodeDescription
  /**
   * `down` means that the node has had no link to the leader for the grace period. The status is
   * only written when it changes.
   */
  readonly status: {
    readonly state: 'unknown' | 'ready' | 'down'
    readonly message: string
    /**
     * The store's index when the leader found that the node had gone down or returned. Requires the
     * `returningNodes` feature, as do the next three fields.
     */
    readonly sinceIndex?: number
    /** When a node with a site was last marked as down (RFC 3339). It is kept after a return. */
    readonly lostAt?: string
    /** Set for a grace period if the node returned while others were still down. */
    readonly isReturning?: true
    /**
     * Set for the longer grace period of tasks with local volumes. A ready node has it if it
     * returned while others were down, and a down node if it was lost while there was no leader.
     */
    readonly hasDataGrace?: true
  }
  /**
   * Proves that a manager belongs to the cluster: the root key's signature over the manager's peer
   * ID (`identity/certificate.ts`). Workers have none.
   */
  readonly certificate?: Uint8Array
  /**
   * Set while the leader is promoting this candidate, with the ID of the manager that it replaces,
   * if any. Requires the `managerRepair` feature, as does the next field.
   */
  readonly promotion?: { readonly replaces?: string }
  /** Set once the leader has demoted the node, which may still have a manager's keys. */
  readonly wasManager?: true
  /**
   * The node's container subnet in CIDR notation. The allocator takes it from the cluster's pool.
   */
  readonly subnet?: string
  /** Index of the last change to `spec`; see `spec-version.ts`. */
  readonly specVersion?: number
}

/** The minimum shape of a {@link NodeDescription}. */
export const nodeDescription = fields({
  hostname: text,
  platform: fields({ os: text, architecture: text }),
  resources: fields({ nanoCpus: natural, memoryBytes: natural, generic: genericResources }),
  engineLabels: record,
  addresses: maybe(listOf(text)),
  runtimes: maybe(listOf(fields({ name: text, state: text, problem: maybe(text) }))),
  defaultRuntime: maybe(text),
  devices: maybe(listOf(text)),
  remapProblem: maybe(text),
  unlockProblem: maybe(text),
  identityProblem: maybe(text),
})

export const nodes: TableDefinition<Node, 'name' | 'peerId' | 'port' | 'site'> = {
  indexes: {
    name: (node) => node.spec.Name ?? node.description.hostname,
    peerId: (node) => node.peerId,
    // The table's shape does not check the labels.
    site: (node) => [siteOf(node)].filter((site) => typeof site === 'string' && site !== ''),
    /** The ports that the node's daemon listens on, such as `tcp/2377`. */
    port: (node) => node.addresses.flatMap((address) => /\/(tcp\/\d+)$/.exec(address)?.[1] ?? []),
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
  check: assertManagerRemains,
}

/**
 * Rejects writes that would leave the swarm without a manager, which concurrent demotions of the
 * last two managers could otherwise do.
 */
function assertManagerRemains({ written, stored, allStored }: TableWrites<Node>): void {
  const demotes = [...written].some(([id, node]) => isManager(stored(id)) && !isManager(node))
  if (!demotes) return
  const hasOtherManager = allStored().some((node) => isManager(node) && !written.has(node.id))
  if (hasOtherManager || [...written.values()].some(isManager)) return
  throw new SwarmError('FAILED_PRECONDITION', 'attempting to demote the last manager of the swarm')
}

export function isManager(node: Node | undefined): boolean {
  return node?.spec.Role === 'manager'
}

/**
 * Reports whether the node still acts as a manager. A demoted node keeps voting until its
 * certificate is removed, and must not be switched off before then.
 */
export function isStillManager({ spec, certificate }: Node): boolean {
  return spec.Role === 'manager' || certificate !== undefined
}

export function acceptsNewTasks(node: Node | undefined): boolean {
  return node?.status.state === 'ready' && node.spec.Availability === 'active'
}
