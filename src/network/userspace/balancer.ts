/**
 * The userspace load balancer driver. It works on any kernel and without privileges, but hides the
 * client's address and copies each byte through two sockets.
 *
 * Invariants: `apply` and `change` update every server's backends before their first await, so a
 * removed backend loses its connections and gets no new ones from the moment of the call. A port
 * that cannot be opened fails only its own server, and is retried on every call.
 */
import { SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { drainConnections, type DrainResult } from '../servers/drain-connections.ts'
import type {
  Backend,
  BalancerFailure,
  LoadBalancer,
  RemoteDialer,
  ServerChange,
  VirtualServer,
} from '../interfaces.ts'
import { diffServers, applyChange } from '../servers/server-change.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { Scheduling } from './backend-set.ts'
import { READ_BYTES_MAX } from './direct-socket.ts'
import type { Frontend, FrontendContext } from './frontend.ts'
import { ConnectionBudget, USERSPACE_LIMITS, connectionLimitFor, openFileLimit } from './limits.ts'
import type { UserspaceLimits } from './limits.ts'
import { SelfDialDetector } from './self-dial.ts'
import { TcpFrontend } from './tcp-frontend.ts'
import { UdpFrontend } from './udp-frontend.ts'
import type { BaseComponents } from '../../base/components.ts'
import { cachedHostAddresses } from './udp-listener.ts'
import type { PortHolderOf } from '../../base/port-holder.ts'

interface UserspaceComponents extends BaseComponents {
  readonly dialer: RemoteDialer
  /** Names the listener of Skein itself that has a port. */
  readonly listenerOf?: PortHolderOf | undefined
  readonly addressWatch?: { onChange(listener: () => void): () => void }
}

export interface UserspaceOptions extends Partial<UserspaceLimits> {
  /** Defaults to `round-robin`. */
  readonly scheduling?: Scheduling
  /** Why this driver was chosen, for `info`. */
  readonly reason?: string
}

/** Number of ports to open before yielding. Each takes several system calls. */
const LISTENS_PER_SLICE = 16

interface Entry {
  readonly frontend: Frontend
  readonly server: VirtualServer
}

/** Balances connections by proxying them in this process. */
export class UserspaceBalancer implements LoadBalancer {
  readonly name = 'userspace'
  readonly hasVirtualAddresses = false
  readonly reason: string
  readonly #context: FrontendContext
  readonly #slices = new StepSlices(LISTENS_PER_SLICE)
  /** The desired servers by ID. */
  readonly #desired = new Map<string, VirtualServer>()
  /** The frontends by virtual server ID. */
  readonly #entries = new Map<string, Entry>()
  readonly #selfDials = new SelfDialDetector()
  /** Configuration errors by server ID, excluding bind failures. */
  readonly #failures = new Map<string, readonly string[]>()
  /** Bind failures by server ID. */
  readonly #bindFailures = new Map<string, readonly string[]>()
  readonly #closing = new Set<Promise<void>>()
  /**
   * Queue of `tryPort` probes. A probe briefly holds its port, so no other bind may run at the same
   * time.
   */
  readonly #probes = new SerialQueue()
  readonly #unsubscribe: (() => void) | undefined
  #closed = false

  /** Creates a driver with no servers. */
  static create(
    components: UserspaceComponents,
    options: UserspaceOptions = {},
  ): UserspaceBalancer {
    return new UserspaceBalancer(components, options)
  }

  private constructor(components: UserspaceComponents, options: UserspaceOptions) {
    const { scheduling = 'round-robin', reason, ...overrides } = options
    const connectionsMax = connectionLimitFor(openFileLimit())
    const limits = { ...USERSPACE_LIMITS, connectionsMax, ...overrides }
    const budget = new ConnectionBudget(limits.connectionsMax)
    this.reason = reason ?? 'needs neither kernel modules nor privileges'
    const readBuffer = new Uint8Array(READ_BYTES_MAX)
    let cached = cachedHostAddresses(components.clock)
    const hostAddresses = (): readonly string[] => cached()
    this.#unsubscribe = components.addressWatch?.onChange(() => {
      cached = cachedHostAddresses(components.clock)
      for (const { frontend } of this.#entries.values()) frontend.onHostAddressesChanged?.()
    })
    this.#context = { ...components, hostAddresses, limits, scheduling, budget, readBuffer }
  }

  /** Number of open proxied TCP connections. */
  get connections(): number {
    return this.#context.budget.inUse
  }

  /** @throws SHUTTING_DOWN after `close` */
  apply(desired: readonly VirtualServer[]): Promise<readonly BalancerFailure[]> {
    return this.change(diffServers(this.#desired, desired))
  }

  /** @throws SHUTTING_DOWN after `close` */
  async change(change: ServerChange): Promise<readonly BalancerFailure[]> {
    if (this.#closed) throw new SwarmError('SHUTTING_DOWN', 'load balancer: closed')
    const changedIds = this.#applyChange(change)
    this.#closeStaleFrontends(changedIds)
    for (const id of changedIds) this.#updateFrontend(id)
    const listening: Promise<void>[] = []
    // Also retry the ports that failed to bind earlier.
    for (const id of new Set([...changedIds, ...this.#bindFailures.keys()])) {
      listening.push(this.#listen(id))
      await this.#slices.maybeYield()
    }
    await Promise.all(listening)
    return [...this.#failures, ...this.#bindFailures].flatMap(([id, messages]) =>
      messages.map((message) => ({ id, message })),
    )
  }

  /**
   * Returns why a port cannot be opened, or undefined if it can be opened or this balancer is
   * already listening on it.
   */
  tryPort(
    target: Pick<VirtualServer, 'protocol' | 'address' | 'port'>,
  ): Promise<string | undefined> {
    const server = { ...target, id: '', backends: [] }
    return this.#probes.run(async () => {
      const own = this.#entries.values().find((entry) => sameListener(entry.server, server))
      if (own !== undefined) return own.frontend.listen()
      const probe = this.#newFrontend(server)
      const failure = await probe?.listen()
      await probe?.close()
      return failure
    })
  }

  /**
   * Stops accepting connections and waits up to `timeoutMs` for the open ones to end. Call `close`
   * afterwards to terminate any that remain.
   */
  drain(timeoutMs: number): Promise<DrainResult> {
    this.#closed = true
    for (const { frontend } of this.#entries.values()) frontend.stopAccepting()
    const { clock, budget } = this.#context
    return drainConnections(clock, timeoutMs, {
      count: () => budget.inUse,
      ended: () => budget.untilIdle(),
    })
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#unsubscribe?.()
    this.#applyChange({ set: [], removed: [...this.#desired.keys()] })
    this.#closeStaleFrontends([...this.#entries.keys()])
    await Promise.all(this.#closing)
  }

  /** Applies the change to the desired state and returns the IDs of the affected servers. */
  #applyChange(change: ServerChange): ReadonlySet<string> {
    const before = applyChange(this.#desired, change)
    const others = [...before].flatMap(([id, server]) =>
      this.#selfDials.replace(server, this.#desired.get(id)),
    )
    return new Set([...before.keys(), ...others])
  }

  /** Closes the frontends of servers that were removed or that moved to another address or port. */
  #closeStaleFrontends(ids: Iterable<string>): void {
    for (const id of ids) {
      const entry = this.#entries.get(id)
      const server = this.#desired.get(id)
      if (entry === undefined || (server !== undefined && sameListener(server, entry.server))) {
        continue
      }
      this.#entries.delete(id)
      const closing = entry.frontend.close().finally(() => this.#closing.delete(closing))
      this.#closing.add(closing)
    }
  }

  /** Creates or updates the frontend of a server. */
  #updateFrontend(id: string): void {
    this.#failures.delete(id)
    this.#bindFailures.delete(id)
    const desired = this.#desired.get(id)
    if (desired === undefined) return
    const server = this.#withoutSelfDials(desired)
    const existing = this.#entries.get(id)?.frontend
    existing?.update(server)
    const frontend = existing ?? this.#newFrontend(server)
    if (frontend === undefined) {
      const target = `port ${server.port}/${server.protocol}`
      this.#failures.set(id, [`${target}: the userspace balancer supports only TCP and UDP`])
      return
    }
    this.#entries.set(id, { frontend, server })
  }

  async #listen(id: string): Promise<void> {
    if (this.#probes.size > 0) await this.#probes.settled()
    const entry = this.#entries.get(id)
    const message = await entry?.frontend.listen()
    // If the frontend was replaced in the meantime, the call that replaced it binds the new one.
    if (this.#entries.get(id)?.frontend !== entry?.frontend) return
    if (message === undefined) this.#bindFailures.delete(id)
    else this.#bindFailures.set(id, [message])
  }

  #withoutSelfDials(server: VirtualServer): VirtualServer {
    const isSelfDial = (backend: Backend): boolean => this.#selfDials.reaches(server, backend)
    const selfDials = server.backends.filter((backend) => isSelfDial(backend))
    if (selfDials.length === 0) return server
    const failures = selfDials.map(({ taskId, address, port }) => {
      return `task ${taskId}: its address ${address}:${port} is a published port of this node`
    })
    this.#failures.set(server.id, failures)
    return { ...server, backends: server.backends.filter((backend) => !isSelfDial(backend)) }
  }

  #newFrontend(server: VirtualServer): Frontend | undefined {
    if (server.protocol === 'tcp') return new TcpFrontend(server, this.#context)
    if (server.protocol === 'udp') return new UdpFrontend(server, this.#context)
    server.protocol satisfies 'sctp' | 'any'
    return undefined
  }
}

function sameListener(a: VirtualServer, b: VirtualServer): boolean {
  return a.protocol === b.protocol && a.address === b.address && a.port === b.port
}
