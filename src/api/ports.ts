/**
 * The interfaces that the API needs from the node besides the store and images: swarm membership
 * and information about the node. Implemented by `cluster/` and `daemon/`.
 */
import type { Duplex } from 'node:stream'
import type { Clock } from '../base/clock.ts'
import type { Stacks } from './stacks/ports.ts'
import type { AutoscalingStatus } from '../control/autoscaling/ports.ts'
import type { FailureCounts } from '../control/observations.ts'
import type { LocalNetworks } from '../network/local/local-network.ts'
import type { Logger } from '../base/log.ts'
import type { NodeVolumes, VolumeFiles } from '../store/specs/local-volume.ts'
import type { Random } from '../base/random.ts'
import type { EventLog } from '../base/event-log.ts'
import type { ImagePacks } from '../image/packs/ports.ts'
import type { ImageCommands, Images, RegistryImages, ImagePullPolicy } from '../image/ports.ts'
import type { Refusals } from '../policy/refusals.ts'
import type { Requester } from '../identity/requester.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { ContainerLifecycle, StopOptions } from '../runtime/standalone-container.ts'
import type { ClusterSpec } from '../store/specs/cluster-spec.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../store/view.ts'
import type { NodeRevocation } from './nodes/node-revocation.ts'
import type { NodeSurvey } from './nodes/ports.ts'
import type { SwarmUsage } from './stats/ports.ts'
import type { Caller, Callers } from './access/callers.ts'
import type { RemoteContainers } from './containers/remote-containers.ts'
import type { LogOptions, LogRecord } from './services/log-ports.ts'
import type { ContainerOperations, NodeContainers } from './containers/container-ports.ts'
import type { ContainerInspector } from './containers/inspector-ports.ts'
import type { SwarmStatus } from './swarm-status.ts'
import type { ApiFeature } from './feature.ts'

export type { SwarmStatus, TpmStatus } from './swarm-status.ts'

/** Docker's `POST /swarm/init`. */
export interface InitRequest {
  /** `host:port`. If empty, the daemon's `--listen-addr` is used. */
  readonly listenAddress: string
  /** `host[:port]`. If empty, it is derived from the listen address. */
  readonly advertiseAddress: string
  readonly forceNewCluster: boolean
  readonly availability: 'active' | 'pause' | 'drain'
  readonly spec?: ClusterSpec
  readonly addressPools: readonly string[]
  readonly subnetSize: number
  /** UDP port of the tunnels between nodes. Defaults to 4789. */
  readonly dataPathPort?: number | undefined
}

/** Docker's `POST /swarm/join`. */
export interface JoinRequest {
  readonly listenAddress: string
  readonly advertiseAddress: string
  /** If empty, the node discovers a manager on the local network. */
  readonly remoteAddresses: readonly string[]
  readonly token: string
  readonly availability: 'active' | 'pause' | 'drain'
}

/** The result of `skein swarm upgrade`. */
export interface SwarmUpgrade {
  /** The release whose features the whole swarm can use. */
  readonly release: string
  /**
   * The nodes that the upgrade left out, each with a human-readable reason. They cannot participate
   * until they are upgraded.
   */
  readonly without: readonly string[]
}

export type { NodeRevocation }

/**
 * Operations on the swarm itself. The requester is recorded in the audit log. Every method throws
 * NOT_MANAGER on a node that is not a manager.
 */
export interface SwarmManagement {
  joinTokens(): Promise<{ readonly worker: string; readonly manager: string }>
  /**
   * Creates a one-time token that admits a single node.
   * @throws RESOURCE_EXHAUSTED if there are too many unused tokens
   */
  createOneTimeToken(role: 'worker' | 'manager', requester?: Requester): Promise<string>
  /**
   * Replaces the join secrets. The old tokens are rejected from then on, as are unused one-time
   * tokens for the same role.
   */
  rotateJoinTokens(
    which: { readonly worker: boolean; readonly manager: boolean },
    requester?: Requester,
  ): Promise<void>
  /**
   * Changes the swarm's settings. `version` is the version of the spec that the caller last read.
   * @throws OUT_OF_SEQUENCE
   */
  update(
    request: { readonly version: number; readonly spec: ClusterSpec },
    requester?: Requester,
  ): Promise<void>
  /** Returns the key that unlocks managers, or an empty string if autolock is off. */
  unlockKey(): Promise<string>
  /** Generates a new unlock key, which all managers then use to lock themselves. */
  newUnlockKey(requester?: Requester): Promise<void>
  /** Replaces the root key, together with all certificates and join tokens. */
  rotateRoot(requester?: Requester): Promise<void>
  /**
   * Removes a node that can no longer be trusted, and replaces keys and tokens. Revoking a manager
   * on which the quorum depends requires `force`.
   * @throws NOT_FOUND, FAILED_PRECONDITION, UNAVAILABLE
   */
  revoke(
    nodeId: string,
    options: { readonly force: boolean },
    requester?: Requester,
  ): Promise<NodeRevocation>
  /** Encrypts a backup of the swarm's definitions with a new key. */
  sealBackup(
    content: Uint8Array,
  ): Promise<{ readonly key: string; readonly ciphertext: Uint8Array }>
  /**
   * Decrypts a backup that `sealBackup` encrypted.
   * @throws INVALID_ARGUMENT
   */
  openBackup(key: string, ciphertext: Uint8Array): Promise<Uint8Array>
  /**
   * Enables the features that only newer releases support.
   * @throws FAILED_PRECONDITION if some nodes run an older release. With `force` the upgrade
   * proceeds without them, provided that a majority of the managers run the new release.
   */
  upgrade(options: { readonly force: boolean }, requester?: Requester): Promise<SwarmUpgrade>
}

/** The path that traffic takes between containers on two nodes. */
interface OverlayPathReport {
  /**
   * - `tunnel`: overlay packets are sent directly.
   * - `mesh`: the daemons forward the traffic over the mesh.
   * - `wireguard`: the kernels send the traffic over WireGuard.
   * - `host`: both nodes are on the same host.
   * - `none`: only published ports are reachable.
   */
  readonly kind: 'tunnel' | 'mesh' | 'wireguard' | 'host' | 'none'
  /**
   * Why no tunnel is used. If one is used, this is either empty or a note that encrypted networks
   * use WireGuard.
   */
  readonly reason: string
}

/** How this node reaches another. */
export interface LinkReport {
  readonly nodeId: string
  readonly way: 'direct' | 'relayed' | 'none'
  /** The node that relays the link. */
  readonly via?: string
  readonly address?: string
  /** Round-trip time. */
  readonly delayMs?: number
  /** Size of the largest packet that gets through, including headers, if known. */
  readonly packetBytes?: number
  /**
   * The kernel's TCP statistics for the current connection, available only for direct links.
   * `repeatedPackets` counts retransmissions.
   */
  readonly line?: {
    readonly packetBytes: number
    readonly sentPackets: number
    readonly repeatedPackets: number
    readonly sentBytes: number
    readonly receivedBytes: number
  }
}

/** Explains why a live node has no link, or no stable one. */
export interface LinkState {
  /** The node's mesh protocol version, if this node does not support it. */
  readonly foreignVersion?: number | undefined
  /**
   * Addresses of two machines that share the node's identity because one has a copy of the other's
   * disk.
   */
  readonly duplicateAddresses?: readonly string[] | undefined
}

/** Whether this node's replica is receiving the leader's updates. */
export interface ReplicaFreshness {
  readonly isCurrent: boolean
  /** If it is not, the time since it last was. Undefined if that was before the daemon started. */
  readonly ageMs?: number | undefined
}

/** Controls this node's membership. The requester of a change is recorded in the audit log. */
export interface SwarmControl {
  status(): SwarmStatus
  /** @returns this node's ID. @throws ALREADY_SWARM_MEMBER, INVALID_ARGUMENT */
  init(request: InitRequest, requester?: Requester): Promise<string>
  /**
   * Resolves once this node is a member and its replica contains its own node record.
   * @throws UNAUTHENTICATED, UNAVAILABLE …
   */
  join(request: JoinRequest): Promise<void>
  /** @throws FAILED_PRECONDITION for a manager without `force`, NOT_SWARM_MEMBER */
  leave(options: { readonly force: boolean }, requester?: Requester): Promise<void>
  /** Unlocks a locked membership and resumes it. @throws FAILED_PRECONDITION, INVALID_ARGUMENT */
  unlock(text: string): Promise<void>
  readonly management: SwarmManagement
  /**
   * Tells this node the address (`host[:port]`) of another node. Resolves to false if that node is
   * not reachable at the address yet.
   */
  reach(nodeId: string, address: string): Promise<boolean>
  /** Returns the current leader, if this node knows of one. */
  leaderId(): string | undefined
  freshness(): ReplicaFreshness
  /** Reports whether this node currently has a link to the given manager. */
  reachability(nodeId: string): 'reachable' | 'unreachable' | 'unknown'
  /** Returns any known problem with the link to a live node. */
  linkState?(nodeId: string): LinkState | undefined
  /** Measures the links to all nodes, or only to the given node. */
  links?(nodeId?: string): Promise<readonly LinkReport[]>
}

/** The replica, and the proposer that writes to it. A node outside a swarm has no context. */
export interface SwarmContext {
  readonly nodeId: string
  readonly store: StoreView
  /** The replica as it is stored, which is the same on every node. Defaults to `store`. */
  readonly sealedStore?: StoreView
  readonly proposer: Proposer
  /**
   * Fetches the recent task failures that the scheduler takes into account. The result is undefined
   * if the leader cannot be asked.
   */
  readonly leaderFailures?: { fetch(signal: AbortSignal): Promise<FailureCounts | undefined> }
  /** Fetches the leader's latest assessment of a service, if it has one and can be asked. */
  readonly leaderAutoscaling?: {
    fetch(signal: AbortSignal, serviceId: string): Promise<AutoscalingStatus | undefined>
  }
}

/** Selects the logs to read: those of all tasks of a service, or those of one task. */
export type LogTarget = { readonly serviceId: string } | { readonly taskId: string }

/** Reads logs from any node in the swarm. */
export interface LogReader {
  read(target: LogTarget, options: LogOptions): AsyncIterable<LogRecord>
}

/**
 * The registry that this node serves to other engines. Implemented by
 * `registry/registry-server.ts`.
 */
export interface RegistryEndpoint {
  /** For example `127.0.0.1:5000`. */
  readonly address: string
  /** If the registry is not listening, explains why and what to do. */
  readonly problem?: string | undefined
  /**
   * Returns the push password of `user`. If `isNew` is set, a new password is generated first.
   * @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, STORAGE_FULL
   */
  password(user: string, options: { readonly isNew: boolean }): Promise<string>
}

/** Dependencies of the API server. */
export interface ApiComponents {
  readonly features: readonly ApiFeature[]
  readonly swarm: SwarmControl
  context(): SwarmContext | undefined
  /**
   * Calls `listener` after each commit to this node's replica, even if the node joins a swarm only
   * later. Returns a function that unsubscribes.
   */
  onCommit(listener: (commit: Commit) => void): () => void
  readonly events: EventLog
  readonly images: Images
  readonly volumes: NodeVolumes
  /** If omitted, volumes cannot be backed up. */
  readonly volumeFiles?: VolumeFiles
  /** If omitted, `tag`, `inspect`, `history`, `save` and `prune` return 501. */
  readonly imageCommands?: ImageCommands
  /** If omitted, images cannot be put into bundles or taken from them. */
  readonly imagePacks?: () => Promise<ImagePacks>
  /** If omitted, posting a stack file returns 501. */
  readonly stacks?: Stacks
  /** If omitted, `pull` returns 501. */
  readonly registries?: RegistryImages
  /** Undefined if the registry endpoint is disabled. */
  readonly registryEndpoint?: RegistryEndpoint | undefined
  /** If omitted, `stats` for the whole swarm returns 501. */
  readonly usage?: SwarmUsage
  /** Loads the reader of the nodes' links and storage. The result is undefined outside a swarm. */
  readonly survey?: () => Promise<NodeSurvey | undefined>
  /** Records policy violations in the audit log. A dry run has none. */
  readonly refusals?: Refusals | undefined
  /** If omitted, the log endpoints return 501. */
  readonly logs?: LogReader
  /** Describes this node. Works outside a swarm too. */
  describe(): NodeDescription
  readonly containers: NodeContainers
  /** If omitted, this node runs only service containers. */
  readonly lifecycle?: ContainerLifecycle
  /** Node-local networks. If omitted, only swarm networks exist. */
  readonly localNetworks?: LocalNetworks | undefined
  /** If omitted, `exec`, `attach`, `stats` and similar endpoints return 501. */
  readonly operations?: ContainerOperations
  /** If omitted, containers are described from their specs alone and have no size. */
  readonly inspector?: ContainerInspector
  /** If omitted, only containers on this node are accessible. */
  readonly remoteContainers?: RemoteContainers
  /**
   * Stops the container of a task on this node; the task's service decides what happens next. If
   * omitted, tasks can be stopped only through their services.
   */
  readonly stopTask?: (taskId: string, options: StopOptions) => Promise<void>
  /** Describes the SPIFFE certificates that this node lacks or cannot renew. */
  identityProblems?(): readonly string[] | undefined
  /** Lists those that peers will not accept. */
  identityDefects?(): string | undefined
  /** Returns human-readable descriptions of this node's network problems. */
  networkProblems?(): readonly string[]
  /** Returns those problems without the notes about paths that work but are slow. */
  networkFaults?(): readonly string[]
  /** Returns the path from containers on this node to those on another, with the reason for it. */
  overlayPathTo?(nodeId: string): OverlayPathReport | undefined
  /**
   * Describes what the keeper keeps running while the daemon is down, and the reason for any
   * limitation.
   */
  readonly keeper?: { readonly state: string; readonly reason?: string }
  /** Bandwidth limits for image transfers, as the operator specified them. */
  readonly imageRates?: readonly string[]
  /** URLs of the registry mirrors to try before Docker Hub. */
  readonly registryMirrors?: readonly string[]
  /** The hosts and networks given to `--insecure-registry`. */
  readonly insecureRegistries?: readonly string[]
  /** The daemon's proxy variables, without credentials. */
  readonly proxies?: Readonly<Record<'http' | 'https' | 'exempt', string>>
  /** Whether the daemon runs with `--offline`. */
  readonly isOffline?: boolean
  /** If omitted, no image name counts as local to the swarm. */
  readonly pullPolicy?: ImagePullPolicy
  /**
   * Identifies the user behind a connection. If omitted, anyone who can connect has full access.
   */
  readonly callers?: Callers | undefined
  /** Connects to this API from inside the daemon, on behalf of `caller`. The server provides it. */
  readonly connect?: (caller: Caller) => Duplex
  readonly dataDirectory: string
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}
