/**
 * The load balancer interface. Three drivers implement it and pass the same conformance suite: IPVS
 * and nftables in the kernel, and a userspace proxy. A driver receives the full desired state once,
 * then incremental changes.
 *
 * A virtual server belongs to the address family of its address. A dual-stack port or service needs
 * two servers.
 */
import { isIPv6 } from 'node:net'
import type { SCHEDULERS } from '../store/specs/service-labels.ts'

export type AddressFamily = 'ipv4' | 'ipv6'

/** The wildcard address of each family. */
export const ANY_ADDRESS = { ipv4: '0.0.0.0', ipv6: '::' } as const

export function addressFamily(address: string): AddressFamily {
  return isIPv6(address) ? 'ipv6' : 'ipv4'
}

/** One of the endpoints that a virtual server distributes connections to. */
export interface Backend {
  readonly taskId: string
  readonly nodeId: string
  /** Whether the task runs on this node. */
  readonly local: boolean
  /**
   * Address and port on the task's node; see `local` and `routed`. If its family differs from the
   * server's, only the userspace driver can reach it.
   */
  readonly address: string
  readonly port: number
  /** Whether this node's kernel can reach `address`, locally or over the overlay. */
  readonly routed?: boolean
  /**
   * The backend's relative share of new connections, less than 65,536. Zero means draining:
   * existing connections continue, but there are no new ones.
   */
  readonly weight: number
  /**
   * Set if the weight is 0 because the path to the backend's node is down and another backend is
   * serving. Flows that have had no reply move to another backend when the client retries. Flows
   * that have had a reply stay, because the link may recover. A backend that drains for any other
   * reason is alive and may still have a reply in flight.
   */
  readonly lost?: boolean
}

/**
 * How a kernel driver picks a backend. Drivers other than IPVS treat every scheduler except `mh` as
 * `wrr`.
 */
export type Scheduler = (typeof SCHEDULERS)[number]

/** A published port, or a service's virtual address, and the replicas behind it. */
export interface VirtualServer {
  /**
   * `<service id>/<protocol>/<published port>` or `<service id>/<network id>`, with the suffix
   * `/ipv6` for IPv6. A port that is not on all addresses has the suffix `/<address>` instead.
   */
  readonly id: string
  /** `any` is for virtual addresses, which accept TCP, UDP and SCTP on every port. */
  readonly protocol: 'tcp' | 'udp' | 'sctp' | 'any'
  /** Address to listen on. `0.0.0.0` or `::` means all of this node's addresses in that family. */
  readonly address: string
  /**
   * 0 if the protocol is `any`. The destination port is then preserved, and each backend's `port`
   * is also 0.
   */
  readonly port: number
  /** Defaults to `wrr`. `mh` maps a client address to the same backend on every node. */
  readonly scheduler?: Scheduler
  /** Prefixes backend connections with a header that identifies the client. Userspace only. */
  readonly proxyProtocol?: 'v2'
  readonly backends: readonly Backend[]
}

/** A virtual server that could not be configured. */
export interface BalancerFailure {
  readonly id: string
  readonly message: string
}

/** An incremental change to the desired servers. Each ID appears at most once across both lists. */
export interface ServerChange {
  /** Servers that are new or have changed. */
  readonly set: readonly VirtualServer[]
  /** IDs of servers to remove. */
  readonly removed: readonly string[]
}

/** Distributes connections to backends. Implemented in `userspace/`, `ipvs/` and `nftables/`. */
export interface LoadBalancer {
  readonly name: 'ipvs' | 'nftables' | 'userspace'
  /** Why this driver was chosen over a better one, for `info`. */
  readonly reason: string
  /**
   * Whether the driver supports virtual addresses (protocol `any`). If it does not, it is never
   * given such servers.
   */
  readonly hasVirtualAddresses: boolean
  /**
   * Applies the full desired state. From the moment of the call, a removed backend gets no new
   * connections, and its existing ones are closed. Failures are per server and do not affect the
   * other servers.
   */
  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]>
  /**
   * Applies a change on top of the last desired state, which is initially empty. The cost does not
   * depend on the number of unchanged servers. An empty change retries earlier failures. Returns
   * the failures of all servers. The desired state is updated even if the call rejects.
   */
  change(change: ServerChange): Promise<readonly BalancerFailure[]>
  close(): Promise<void>
}

export interface DialOptions {
  readonly signal: AbortSignal
  /** Defaults to `tcp`. With `udp`, the connection carries framed datagrams in both directions. */
  readonly protocol?: 'tcp' | 'udp'
}

/** Connects the userspace driver to a task on another node. `daemon/` builds it on the mesh. */
export interface RemoteDialer {
  /** Opens a connection to `port` of the task on its node. */
  dial(backend: Backend, options: DialOptions): Promise<RemoteConnection>
}

/** A byte stream to a remote task, with the same shape as the mesh's duplex stream. */
export interface RemoteConnection {
  readonly source: AsyncIterable<Uint8Array>
  write(chunk: Uint8Array): Promise<void>
  end(): Promise<void>
  abort(reason: Error): void
}
