/**
 * The protocol-independent interface of a virtual server in the userspace driver, and its
 * dependencies.
 */
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import type { VirtualServer } from '../interfaces.ts'
import type { Scheduling } from './backend-set.ts'
import type { DialResources } from './dial.ts'
import type { ConnectionBudget, UserspaceLimits } from './limits.ts'
import type { BaseComponents } from '../../base/components.ts'
import type { PortHolderOf } from '../../base/port-holder.ts'

/** A listening port and its backends. */
export interface Frontend {
  /** Updates the backends. Removed ones are dropped before this returns. */
  update(server: VirtualServer): void
  /** Binds the port if necessary. Resolves to an error message, or undefined on success. */
  listen(): Promise<string | undefined>
  /** Stops accepting connections but keeps the open ones. */
  stopAccepting(): void
  onHostAddressesChanged?(): void
  /**
   * Closes the port and all its connections. The port is free when this returns, and all handles
   * are closed once the promise resolves.
   */
  close(): Promise<void>
}

/** The state shared by all frontends of a driver. */
export interface FrontendContext extends BaseComponents, DialResources {
  readonly listenerOf?: PortHolderOf | undefined
  readonly limits: UserspaceLimits
  readonly scheduling: Scheduling
  readonly budget: ConnectionBudget
  /** Returns the addresses that clients may call. A new array means that they may have changed. */
  readonly hostAddresses: () => readonly string[]
}

/**
 * Whether a client may use this server. If another program has enabled `route_localnet`, as
 * kube-proxy does, the kernel delivers packets from containers and neighbours to 127.0.0.1.
 */
export function admitsClient({ address }: VirtualServer, clientAddress = ''): boolean {
  return !isLoopbackAddress(address) || isLoopbackAddress(clientAddress)
}

/** Describes a bind error. */
export async function describeBindError(
  { listenerOf }: FrontendContext,
  server: VirtualServer,
  error: unknown,
): Promise<string> {
  const code = error instanceof Error && 'code' in error ? String(error.code) : String(error)
  const subject = `port ${server.port}/${server.protocol} on ${server.address}`
  if (code === 'EADDRINUSE') {
    const listener = await listenerOf?.(server)
    return `${subject}: already in use on this node${listener === undefined ? '' : ` by ${listener}`}`
  }
  if (code === 'EACCES') return `${subject}: requires privileges that the daemon does not have`
  return `${subject}: cannot be opened (${code})`
}
