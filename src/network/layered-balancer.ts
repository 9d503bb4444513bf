/**
 * Layers a kernel driver over the userspace driver (decision 0006, layer 4). Userspace always
 * listens on every published port, but never sees the packets that the kernel handles. Listening
 * reserves the port, makes it work on 127.0.0.1, and keeps it working if the kernel cannot be
 * programmed.
 *
 * Invariants:
 * - The kernel gets only the backends that it can route to. If only userspace can reach a server's
 *   serving backends, userspace handles all of that server's connections.
 * - A port that userspace could not open belongs to another program, so the kernel must not
 *   intercept it.
 * - Neither driver gets the resolver's port, because all containers would lose their DNS.
 * - Userspace forwards no datagram that arrives while the kernel takes over a UDP port. The reply
 *   would tie its client to userspace again (`nftables/stray-flows.ts`).
 * - A kernel failure is reported only if userspace cannot take over.
 */
import { errorText, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { RESOLVER_PORT } from '../base/resolver-port.ts'
import { isLoopbackAddress } from '../store/port-addresses.ts'
import { ANY_ADDRESS, addressFamily } from './interfaces.ts'
import type {
  Backend,
  BalancerFailure,
  LoadBalancer,
  ServerChange,
  VirtualServer,
} from './interfaces.ts'
import { diffServers, applyChange } from './servers/server-change.ts'

interface LayeredComponents {
  readonly kernel: LoadBalancer
  readonly userspace: LoadBalancer
  readonly log: Logger
}

/** A kernel driver with the userspace driver as its fallback. */
export class LayeredBalancer implements LoadBalancer {
  readonly name: LoadBalancer['name']
  readonly reason: string
  readonly hasVirtualAddresses: boolean
  readonly #components: LayeredComponents
  /** The desired servers by ID, and the subsets given to userspace and to the kernel. */
  readonly #desired = new Map<string, VirtualServer>()
  readonly #inUserspace = new Map<string, VirtualServer>()
  readonly #inKernel = new Map<string, VirtualServer>()
  /** IDs of servers that userspace could not open. */
  #failed: ReadonlySet<string> = new Set()
  /** The failures of servers that ask for the resolver's port, by ID. */
  readonly #refused = new Map<string, BalancerFailure>()
  /** The most recently logged kernel failures that userspace is covering for. */
  #loggedFailures = ''

  constructor(components: LayeredComponents) {
    this.#components = components
    const { name, reason, hasVirtualAddresses } = components.kernel
    this.name = name
    this.reason = reason
    this.hasVirtualAddresses = hasVirtualAddresses
  }

  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.change(diffServers(this.#desired, desired))
  }

  async change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    const changedIds = new Set(applyChange(this.#desired, change).keys())
    for (const id of changedIds) {
      const failure = refuseResolverPort(this.#desired.get(id))
      if (failure === undefined) this.#refused.delete(id)
      else this.#refused.set(id, failure)
    }
    const candidates = [...changedIds, ...this.#failed]
    const moving = new Set(candidates.filter((id) => this.#isMovingToKernel(id)))
    const failures = [
      ...this.#refused.values(),
      ...(await this.#changeUserspace(changedIds, moving)),
    ]
    const failed = new Set(failures.map((failure) => failure.id))
    // Revisit ports that another program has just taken or released.
    for (const id of failed.symmetricDifference(this.#failed)) changedIds.add(id)
    this.#failed = failed
    const kernelFailures = await this.#changeKernel(changedIds)
    failures.push(...(await this.#reopen(moving.difference(failed))))
    const isInUserspace = ({ id }: BalancerFailure): boolean => this.#inUserspace.has(id)
    this.#logMaskedFailures(kernelFailures.filter((failure) => isInUserspace(failure)))
    return [...failures, ...kernelFailures.filter((failure) => !isInUserspace(failure))]
  }

  async close(): Promise<void> {
    await this.#components.userspace.close()
    await this.#components.kernel.close()
  }

  #isMovingToKernel(id: string): boolean {
    const server = this.#desired.get(id)
    return server?.protocol === 'udp' && !this.#inKernel.has(id) && kernelPart(server) !== undefined
  }

  /** The servers in `reservedIds` get their ports, but no backends. */
  #changeUserspace(
    changedIds: ReadonlySet<string>,
    reservedIds?: ReadonlySet<string>,
  ): Promise<readonly BalancerFailure[]> {
    const updates = this.#selectUpdates(changedIds, (server) => {
      if (!isForUserspace(server) || this.#refused.has(server.id)) return undefined
      return reservedIds?.has(server.id) === true ? { ...server, backends: [] } : server
    })
    const change = applyUpdates(this.#inUserspace, updates)
    return this.#components.userspace.change(change)
  }

  /** Gives reserved ports their backends. Closing them first discards the unread datagrams. */
  async #reopen(ids: ReadonlySet<string>): Promise<readonly BalancerFailure[]> {
    if (ids.size === 0) return []
    await this.#components.userspace.change({ set: [], removed: [...ids] })
    return (await this.#changeUserspace(ids)).filter(({ id }) => ids.has(id))
  }

  /** If the whole kernel driver fails, the failure is reported for each of its servers. */
  async #changeKernel(changedIds: ReadonlySet<string>): Promise<readonly BalancerFailure[]> {
    const updates = this.#selectUpdates(changedIds, (server) =>
      this.#failed.has(server.id) ? undefined : kernelPart(server),
    )
    const change = applyUpdates(this.#inKernel, updates)
    try {
      return await this.#components.kernel.change(change)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return [...this.#inKernel.keys()].map((id) => ({ id, message: errorText(error) }))
    }
  }

  #selectUpdates(
    changedIds: ReadonlySet<string>,
    select: (server: VirtualServer) => VirtualServer | undefined,
  ): Map<string, VirtualServer | undefined> {
    const updates = new Map<string, VirtualServer | undefined>()
    for (const id of changedIds) {
      const server = this.#desired.get(id)
      updates.set(id, server && select(server))
    }
    return updates
  }

  /** Logs only when the set of failures changes. */
  #logMaskedFailures(masked: readonly BalancerFailure[]): void {
    const text = masked.map(({ id, message }) => `${id}: ${message}`).join('\n')
    if (text === this.#loggedFailures) return
    this.#loggedFailures = text
    const { log } = this.#components
    if (text === '') log.info({ driver: this.name }, 'kernel load balancing restored')
    else
      log.warn(
        { driver: this.name, faults: masked },
        'kernel rejected virtual servers; falling back to userspace',
      )
  }
}

function refuseResolverPort(server: VirtualServer | undefined): BalancerFailure | undefined {
  if (server?.port !== RESOLVER_PORT || server.address !== ANY_ADDRESS.ipv4) return undefined
  if (!isForUserspace(server)) return undefined
  const reason = "the containers' DNS resolver uses this port; choose another"
  return { id: server.id, message: `cannot publish ${server.port}/${server.protocol}: ${reason}` }
}

/** Applies `updates` to `servers` and returns the change. An undefined value removes the server. */
function applyUpdates(
  servers: Map<string, VirtualServer>,
  updates: ReadonlyMap<string, VirtualServer | undefined>,
): ServerChange {
  const set: VirtualServer[] = []
  const removed: string[] = []
  for (const [id, server] of updates) {
    if (server !== undefined) set.push(server)
    else if (servers.has(id)) removed.push(id)
  }
  const change = { set, removed }
  applyChange(servers, change)
  return change
}

/** Returns the part of a server that the kernel should handle, or undefined if there is none. */
export function kernelPart(server: VirtualServer): VirtualServer | undefined {
  if (server.proxyProtocol !== undefined || isLoopbackAddress(server.address)) return undefined
  const family = addressFamily(server.address)
  const backends = server.backends.filter(
    (backend) => isForKernel(backend) && addressFamily(backend.address) === family,
  )
  if (isForUserspace(server)) {
    const isServed = backends.some(acceptsConnections)
    if (backends.length === 0) return undefined
    if (!isServed && server.backends.some(acceptsConnections)) return undefined
  }
  return backends.length === server.backends.length ? server : { ...server, backends }
}

function isForUserspace({ protocol }: VirtualServer): boolean {
  return protocol === 'tcp' || protocol === 'udp'
}

function acceptsConnections({ weight }: Backend): boolean {
  return weight > 0
}

/**
 * Whether the kernel can forward to this backend. It cannot forward to loopback, where a process on
 * the host network listens.
 */
function isForKernel({ local, routed, address }: Backend): boolean {
  return (local || routed === true) && !isLoopbackAddress(address)
}
