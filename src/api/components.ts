/** The components that the API's routes use. `daemon/` supplies them. */
import type { StoreView } from '../store/view.ts'
import type { Duplex } from 'node:stream'
import type { Stacks } from './stacks/interfaces.ts'
import type { LocalNetworks } from '../network/local/local-network.ts'
import type { NodeVolumes, VolumeFiles } from '../store/specs/local-volume.ts'
import type { EventLog } from '../base/event-log.ts'
import type { ImageCommands, Images, RegistryImages, ImagePullPolicy } from '../image/interfaces.ts'
import type { Refusals } from '../policy/refusals.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { ContainerLifecycle, StopOptions } from '../runtime/standalone-container.ts'
import type { Commit } from '../store/view.ts'
import type { NodeSurvey } from '../monitoring/survey/interfaces.ts'
import type { SwarmUsage } from '../monitoring/usage/interfaces.ts'
import type { Caller, Callers } from '../http/callers.ts'
import type { RemoteContainers } from '../containers/remote-containers.ts'
import type { ContainerOperations, NodeContainers } from '../containers/interfaces.ts'
import type { ContainerInspector } from '../containers/inspector-interfaces.ts'
import type { ApiFeature } from './feature.ts'
import type { SwarmContext, SwarmControl, Unconfirmed } from '../cluster/interfaces.ts'
import type { LogReader } from '../logs/interfaces.ts'
import type { BaseComponents } from '../base/components.ts'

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

/** The daemon's settings that `GET /info` reports. */
export interface DaemonSettings {
  /** Bandwidth limits for image transfers, as the operator specified them. */
  readonly imageRates: readonly string[]
  /** URLs of the registry mirrors to try before Docker Hub. */
  readonly registryMirrors: readonly string[]
  /** The hosts and networks given to `--insecure-registry`. */
  readonly insecureRegistries: readonly string[]
  /** The daemon's proxy variables, without credentials. */
  readonly proxies: Readonly<Record<'http' | 'https' | 'exempt', string>>
  /** Whether the daemon runs with `--offline`. */
  readonly isOffline: boolean
  /** Describes the settings that have no effect, such as a misspelt variable. */
  readonly warnings?: readonly string[]
}

/** Dependencies of the API server. */
export interface ApiComponents extends BaseComponents {
  readonly features: readonly ApiFeature[]
  readonly swarm: SwarmControl
  context(): SwarmContext | undefined
  /** The store with the task states that are not committed yet. Use it to find running tasks. */
  observed?(): StoreView | undefined
  /**
   * Calls `listener` after each commit to this node's replica, even if the node joins a swarm only
   * later. Returns a function that unsubscribes.
   */
  onCommit(listener: (commit: Commit) => void): () => void
  readonly events: EventLog
  readonly images: Images
  readonly volumes: NodeVolumes
  readonly volumeFiles: VolumeFiles
  readonly imageCommands: ImageCommands
  readonly stacks: Stacks
  readonly registries: RegistryImages
  /** Undefined if the registry endpoint is disabled. */
  readonly registryEndpoint?: RegistryEndpoint | undefined
  readonly usage: SwarmUsage
  /** Loads the reader of the nodes' links and storage. The result is undefined outside a swarm. */
  readonly survey: () => Promise<NodeSurvey | undefined>
  /** Brings the replica up to date with what the nodes know. Gives undefined outside a swarm. */
  readonly confirm?: (signal: AbortSignal) => Promise<Unconfirmed | undefined>
  /** Records policy violations in the audit log. A dry run has none. */
  readonly refusals?: Refusals | undefined
  readonly logs: LogReader
  /** Describes this node. Works outside a swarm too. */
  describe(): NodeDescription
  readonly containers: NodeContainers
  readonly lifecycle: ContainerLifecycle
  readonly localNetworks: LocalNetworks
  readonly operations: ContainerOperations
  readonly inspector: ContainerInspector
  /** The server for relayed requests has none, because it serves only this node. */
  readonly remoteContainers?: RemoteContainers
  /** Stops the container of a task on this node; the task's service decides what happens next. */
  readonly stopTask: (taskId: string, options: StopOptions) => Promise<void>
  /** Returns human-readable descriptions of this node's network problems. */
  networkProblems(): readonly string[]
  /** Returns those problems without the notes about paths that work but are slow. */
  networkFaults(): readonly string[]
  /** Returns the path from containers on this node to those on another, with the reason for it. */
  overlayPathTo(nodeId: string): OverlayPathReport | undefined
  /**
   * Describes what the keeper keeps running while the daemon is down, and the reason for any
   * limitation.
   */
  readonly keeper: { readonly state: string; readonly reason?: string }
  readonly settings: DaemonSettings
  readonly pullPolicy: ImagePullPolicy
  /**
   * Identifies the user behind a connection. If omitted, anyone who can connect has full access.
   */
  readonly callers?: Callers | undefined
  readonly dataDirectory: string
  /** The path of the API's socket. */
  readonly socketPath: string
}

/** The components that the server passes to its routes. */
export interface RouteComponents extends ApiComponents {
  /** Connects to this API from inside the daemon, on behalf of `caller`. */
  readonly connect: (caller: Caller) => Duplex
}
