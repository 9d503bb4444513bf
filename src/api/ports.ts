/**
 * What the API needs of the node beyond store and images: swarm membership, and facts about the
 * node. Implemented by `cluster/` and `daemon/`.
 */
import type { Clock } from '../base/clock.ts'
import type { SwarmError } from '../base/errors.ts'
import type { LocalNetworks } from '../network/local/local-network.ts'
import type { Logger } from '../base/log.ts'
import type { NodeVolumes, VolumeFiles } from '../store/specs/local-volume.ts'
import type { Random } from '../base/random.ts'
import type { ImageCommands, Images, RegistryImages } from '../image/ports.ts'
import type { Requester } from '../identity/requester.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { ContainerLifecycle, StopOptions } from '../runtime/standalone-container.ts'
import type { ClusterSpec } from '../store/specs/spec.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../store/view.ts'
import type { Callers } from './access/callers.ts'
import type { RemoteContainers } from './containers/remote-containers.ts'
import type { LogOptions, LogRecord } from './services/log-ports.ts'
import type { ContainerOperations, NodeContainers } from './containers/container-ports.ts'

/** Whether and how this node is in a swarm. */
export interface SwarmStatus {
  readonly state: 'inactive' | 'pending' | 'active' | 'error' | 'locked'
  /** Empty when inactive. */
  readonly nodeId: string
  /** Host part of this node's advertised address; empty when inactive. */
  readonly nodeAddress: string
  /** This node is a manager. */
  readonly controlAvailable: boolean
  /** For people; also of a node that was removed, or that a restored swarm does not know. */
  readonly error: string
  /**
   * State `error`: why this node does not take part. Its replica is stale and must not be shown.
   */
  readonly failure?: SwarmError | undefined
  readonly remoteManagers: readonly { readonly nodeId: string; readonly address: string }[]
}

/** Docker's `POST /swarm/init`. */
export interface InitRequest {
  /** `host:port`; empty = the daemon's `--listen-addr`. */
  readonly listenAddress: string
  /** `host[:port]`; empty = derived from the listen address. */
  readonly advertiseAddress: string
  readonly forceNewCluster: boolean
  readonly availability: 'active' | 'pause' | 'drain'
  readonly spec?: ClusterSpec
  readonly addressPools: readonly string[]
  readonly subnetSize: number
  /** UDP port of the tunnels between nodes; absent: 4789. */
  readonly dataPathPort?: number | undefined
}

/** Docker's `POST /swarm/join`. */
export interface JoinRequest {
  readonly listenAddress: string
  readonly advertiseAddress: string
  /** Empty: a manager on the same link is looked for. */
  readonly remoteAddresses: readonly string[]
  readonly token: string
  readonly availability: 'active' | 'pause' | 'drain'
}

/** What the whole swarm can do, after `skein swarm upgrade`. */
export interface SwarmUpgrade {
  /** All that this release has. */
  readonly release: string
  /** Nodes that take no part until they are upgraded, each with the reason, for people. */
  readonly without: readonly string[]
}

/** What a revoked node knew. */
export interface NodeRevocation {
  readonly name: string
  readonly wasManager: boolean
  /** The swarm lacks the `managerKeys` feature, so only the join tokens were replaced. */
  readonly keepsKeys?: boolean
  /** Names of the secrets that it could read. */
  readonly secrets: readonly string[]
  /** Whose secrets it could read. */
  readonly services: readonly {
    readonly name: string
    readonly variables: readonly string[]
    /** Where the service has an account. */
    readonly registries: readonly string[]
    /** Volumes with a password among their options. */
    readonly volumes: readonly string[]
  }[]
}

/**
 * What managers decide about the swarm itself; who asks is noted with it. All of it throws
 * NOT_MANAGER elsewhere.
 */
export interface SwarmManagement {
  /** Of each role. */
  joinTokens(): Promise<{ readonly worker: string; readonly manager: string }>
  /**
   * A new token that admits one node.
   * @throws RESOURCE_EXHAUSTED too many of them are unused
   */
  onceToken(role: 'worker' | 'manager', asker?: Requester): Promise<string>
  /**
   * Replaces secrets; the old tokens are refused from then on, and unused one-time tokens of the
   * same role.
   */
  rotateJoinTokens(
    which: { readonly worker: boolean; readonly manager: boolean },
    asker?: Requester,
  ): Promise<void>
  /**
   * Changes the swarm's settings; `version` is that of the spec that the caller read.
   * @throws OUT_OF_SEQUENCE
   */
  update(
    request: { readonly version: number; readonly spec: ClusterSpec },
    asker?: Requester,
  ): Promise<void>
  /** What unlocks managers; empty while the swarm is not to be locked. */
  unlockKey(): Promise<string>
  /** Makes another unlock key, under which all managers lock themselves. */
  newUnlockKey(asker?: Requester): Promise<void>
  /** Replaces the root key, and with it certificates and join tokens. */
  rotateRoot(asker?: Requester): Promise<void>
  /**
   * Removes a node that can no longer be trusted, and replaces keys and tokens. A manager on
   * which the quorum depends requires `force`. @throws NOT_FOUND, FAILED_PRECONDITION, UNAVAILABLE
   */
  revoke(
    nodeId: string,
    options: { readonly force: boolean },
    asker?: Requester,
  ): Promise<NodeRevocation>
  /** Seals what the swarm defines under a new key. */
  sealBackup(content: Uint8Array): Promise<{ readonly key: string; readonly box: Uint8Array }>
  /** @throws INVALID_ARGUMENT */
  openBackup(key: string, box: Uint8Array): Promise<Uint8Array>
  /**
   * Lets the swarm use what only newer releases know. @throws
   * FAILED_PRECONDITION when nodes lack the release, unless `force` goes on without them, for which
   * a majority of the managers must have it
   */
  upgrade(options: { readonly force: boolean }, asker?: Requester): Promise<SwarmUpgrade>
}

/** How containers of two nodes reach each other. */
interface ContainerWay {
  /**
   * `tunnel`: by the overlay's packets. `mesh`: the daemons carry them. `wireguard`: the kernels
   * do. `host`: both nodes are on one host. `none`: published ports alone.
   */
  readonly way: 'tunnel' | 'mesh' | 'wireguard' | 'host' | 'none'
  /** Why not by a tunnel; for one empty, or what encrypted networks take. */
  readonly why: string
}

/** How this node reaches another. */
export interface LinkReport {
  readonly nodeId: string
  readonly way: 'direct' | 'relayed' | 'none'
  /** The node through which it is reached. */
  readonly via?: string
  readonly address?: string
  /** There and back. */
  readonly delayMs?: number
  /** Largest packet that arrives, with its headers; absent: unknown. */
  readonly packetBytes?: number
  /** As the kernel counts it on the connection that is open now; of direct links. */
  readonly line?: {
    readonly packetBytes: number
    readonly sentPackets: number
    readonly repeatedPackets: number
    readonly sentBytes: number
    readonly receivedBytes: number
  }
}

/** Why a node that lives has no link, or none that lasts. */
export interface LinkState {
  /** The version of the mesh's protocol that it speaks, when this node cannot. */
  readonly foreignVersion?: number | undefined
  /** Addresses of two machines that run as that node, one with a copy of the other's disk. */
  readonly twins?: readonly string[] | undefined
}

/** Membership of this node. Who asks for a change is noted with it. */
export interface SwarmControl {
  status(): SwarmStatus
  /** @returns this node's id. @throws ALREADY_SWARM_MEMBER, INVALID_ARGUMENT */
  init(request: InitRequest, asker?: Requester): Promise<string>
  /**
   * Resolves when this node is a member and its replica has its own record. @throws
   * UNAUTHENTICATED, UNAVAILABLE …
   */
  join(request: JoinRequest): Promise<void>
  /** @throws FAILED_PRECONDITION for a manager without `force`, NOT_SWARM_MEMBER */
  leave(options: { readonly force: boolean }, asker?: Requester): Promise<void>
  /** Takes up a membership that is locked. @throws FAILED_PRECONDITION, INVALID_ARGUMENT */
  unlock(text: string): Promise<void>
  readonly management: SwarmManagement
  /**
   * Tells this node where another one is, `host[:port]`; false when it does not answer there yet.
   * @throws INVALID_ARGUMENT when another node does
   */
  reach(nodeId: string, address: string): Promise<boolean>
  /** The leader that this node knows, if any. */
  leaderId(): string | undefined
  /** Whether this node has a link to that manager now. */
  reachability(nodeId: string): 'reachable' | 'unreachable' | 'unknown'
  /** What is odd about the link to a node that lives. Absent: nothing is known. */
  linkState?(nodeId: string): LinkState | undefined
  /** Measures the links to all nodes, or to one. Absent: nothing is known. */
  links?(nodeId?: string): Promise<readonly LinkReport[]>
}

/** The replica and the way to write to it; absent when this node is in no swarm. */
export interface SwarmContext {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
}

/** Which logs to read: of all tasks of a service, or of one task. */
export type LogTarget = { readonly serviceId: string } | { readonly taskId: string }

/** Reads logs wherever in the swarm they are. */
export interface LogReader {
  read(target: LogTarget, options: LogOptions): AsyncIterable<LogRecord>
}

/** This node as a registry for other engines. Implemented by `registry/registry-server.ts`. */
export interface RegistryEndpoint {
  /** `127.0.0.1:5000` */
  readonly address: string
  /** Why it does not listen there, and what to do. */
  readonly fault?: string | undefined
  /**
   * The password with which `user` pushes; `isNew` replaces it.
   * @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, STORAGE_FULL
   */
  password(user: string, options: { readonly isNew: boolean }): Promise<string>
}

/** Everything the API server is built from. */
export interface ApiComponents {
  readonly swarm: SwarmControl
  context(): SwarmContext | undefined
  /**
   * Calls `listener` after each commit of the replica that this node has then, also when it joins a
   * swarm later; returns the undo.
   */
  onCommit(listener: (commit: Commit) => void): () => void
  readonly images: Images
  readonly volumes: NodeVolumes
  /** Absent: volumes cannot be saved. */
  readonly volumeFiles?: VolumeFiles
  /** Absent: `tag`, `inspect`, `history`, `save` and `prune` answer 501. */
  readonly imageCommands?: ImageCommands
  /** Absent: `pull` answers 501. */
  readonly registries?: RegistryImages
  /** Absent: it is off. */
  readonly registryEndpoint?: RegistryEndpoint | undefined
  /** Absent: the logs endpoints answer 501. */
  readonly logs?: LogReader
  /** Facts about this node, also outside a swarm. */
  describe(): NodeDescription
  readonly containers: NodeContainers
  /** Absent: this node runs none but those of services. */
  readonly lives?: ContainerLifecycle
  /** Networks of this node alone. Absent: there are only the swarm's. */
  readonly localNetworks?: LocalNetworks | undefined
  /** Absent: `exec`, `attach`, `stats` and the like answer 501. */
  readonly work?: ContainerOperations
  /** Absent: only containers of this node are reached. */
  readonly farContainers?: RemoteContainers
  /**
   * Ends the container of a task of this node; its service decides what follows. Absent: tasks are
   * stopped by their services alone.
   */
  readonly stopTask?: (taskId: string, wish: StopOptions) => Promise<void>
  /** Containers of this node's tasks that run, and all that exist. */
  containerCounts(): { readonly running: number; readonly total: number }
  /** What of the network does not work on this node, for people. Absent: nothing is known. */
  networkFaults?(): readonly string[]
  /** How containers here reach those of another node, and why so. Absent: nothing is known. */
  overlayWayTo?(nodeId: string): ContainerWay | undefined
  /** What goes on while the daemon is away, and why not more. Absent: nothing is known. */
  readonly keeper?: { readonly state: string; readonly reason?: string }
  /** Limits for the traffic of images, as the operator gave them. */
  readonly imageRates?: readonly string[]
  /** URLs of registries that are asked before Docker Hub. */
  readonly registryMirrors?: readonly string[]
  /** Absent: whoever can connect may do everything. */
  readonly callers?: Callers | undefined
  readonly dataDirectory: string
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}
