/** The interfaces through which the API reads and controls this node's membership. */
import type { FailureCounts } from '../control/plan/observations.ts'
import type { Requester } from '../identity/requester.ts'
import type { ClusterSpec } from '../store/specs/cluster-spec.ts'
import type { LabelledToken } from '../store/tables/labelled-tokens.ts'
import type { FailingLoop } from '../store/tables/nodes.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import type { NodeRevocation } from './roles/node-revocation.ts'
import type { SwarmStatus } from './swarm-status.ts'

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

/**
 * Operations on the swarm itself. The requester is recorded in the audit log. Every method throws
 * NOT_MANAGER on a node that is not a manager.
 */
export interface SwarmManagement {
  joinTokens(): Promise<{ readonly worker: string; readonly manager: string }>
  /** Returns the text of a labelled token. */
  labelledToken(token: LabelledToken): Promise<string>
  /**
   * Creates a one-time token that admits a single node.
   * @throws RESOURCE_EXHAUSTED if there are too many unused tokens
   */
  createOneTimeToken(role: 'worker' | 'manager', requester?: Requester): Promise<string>
  /**
   * Replaces the join secrets. The old tokens are rejected from then on, as are unused one-time
   * tokens for the same role. The labelled tokens change with the workers' token.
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

/**
 * Whether this node's replica is receiving the leader's updates. The node sends nothing to find
 * out, so a failed link shows only once a ping goes unanswered, which can take minutes on a
 * metered link.
 */
export interface ReplicaFreshness {
  readonly isCurrent: boolean
  /** If it is not, the time since it last was. Undefined if that was before the daemon started. */
  readonly ageMs?: number | undefined
}

/** The reasons why nodes have not confirmed their state, by node ID. */
export type Unconfirmed = ReadonlyMap<string, string>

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

/** How far a node's wall clock is ahead of this node's, give or take `errorMs`. */
export interface ClockOffset {
  readonly nodeId: string
  readonly aheadMs: number
  readonly errorMs: number
}

export interface ClockSurvey {
  /** Repeats the old measurements. If forced, it repeats all of them, and waits for slow nodes. */
  refresh(options?: { readonly isForced?: boolean }): Promise<void>
  offsets(): readonly ClockOffset[]
}

/** The replica, and the proposer that writes to it. A node outside a swarm has no context. */
export interface SwarmContext {
  readonly nodeId: string
  readonly store: StoreView
  /** The replica as it is stored, which is the same on every node. Defaults to `store`. */
  readonly sealedStore?: StoreView
  readonly proposer: Proposer
  /** Only a manager may refresh it. */
  readonly clocks?: ClockSurvey
  /** Lists this node's failing loops, even if it cannot write them to the store. */
  readonly failingLoops?: () => readonly FailingLoop[]
  /**
   * Fetches the recent task failures that the scheduler takes into account. The result is undefined
   * if the leader cannot be asked.
   */
  readonly leaderFailures?: { fetch(signal: AbortSignal): Promise<FailureCounts | undefined> }
}
