/**
 * Runs the node's resolver. Containers expect it on the gateway address of the node's subnet, so it
 * starts listening as soon as the bridge has that address. If binding fails, because the port is in
 * use or the address does not exist yet, the service retries on a timer. Containers that start in
 * the meantime use the host's name servers.
 *
 * If there is a keeper, it opens the port and answers queries while this daemon is down. Every name
 * change is pushed to the keeper shortly after it happens, even if nobody queries the name.
 */
import { closeSync } from 'node:fs'
import type { Timer } from '../../base/clock.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import type { StoreView } from '../../store/view.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { PeerLinks } from '../network.ts'
import type { OwnTasks } from '../own-tasks.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { KeeperNameSync, type NameKeeper } from './keeper-name-sync.ts'
import { borrowSockets, dropSockets } from './keeper-sockets.ts'
import { Names } from './names.ts'
import { DNS_PORT } from './port-redirect.ts'
import { ResolvConf } from './resolv-conf.ts'
import { Resolver } from './resolver.ts'
import { Upstream } from './upstream.ts'
import type { BaseComponents } from '../../base/components.ts'
import { errorText } from '../../base/errors.ts'
import { withStartupGrace } from './startup-links.ts'

/** Delay between attempts to listen. */
export const LISTEN_RETRY_MS = 5_000

/** How long changes are collected before they are pushed to the keeper. */
const KEEPER_SYNC_MS = 100

interface DnsComponents extends BaseComponents {
  readonly store: StoreView
  readonly ownTasks: OwnTasks
  /** If omitted, every node is assumed to be reachable. */
  readonly links?: PeerLinks
  /** Maps one of the swarm's IPv4 addresses to its IPv6 counterpart. Omitted without IPv6. */
  readonly ipv6Of?: (address: string) => string | undefined
  /** Without a keeper, queries go unanswered while the daemon is down. */
  readonly keeper?: NameKeeper | undefined
  /** Called after each attempt, which may have changed the problems. */
  readonly onPass?: () => void
}

/** Identifies the node and its networking capabilities. */
interface DnsOptions {
  readonly nodeId: string
  readonly hasVirtualAddresses: boolean
  readonly routed: boolean
  /** Defaults to {@link RESOLVER_PORT}. */
  readonly port?: number
}

/** Manages the node's resolver. */
export class DnsService {
  readonly #components: DnsComponents
  readonly #port: number
  readonly #upstream: Upstream
  readonly #unsubscribes: readonly ((() => void) | undefined)[]
  readonly #names: Names
  #resolver: Resolver | undefined
  #address: string | undefined
  readonly #queue = new SerialQueue()
  #retry: Timer | undefined
  /** Set while changes are being collected for the keeper. */
  #syncTimer: Timer | undefined
  #closed = false
  #problems: readonly string[] = []

  constructor(components: DnsComponents, options: DnsOptions) {
    const { store, ownTasks, clock, random, keeper, ipv6Of } = components
    const links = components.links && withStartupGrace(clock, components.links)
    this.#components = components
    this.#port = options.port ?? RESOLVER_PORT
    const resolvConf = new ResolvConf(clock)
    this.#upstream = new Upstream({ clock, random, servers: () => resolvConf.servers() })
    const sources = {
      store,
      slices: new TimeSlices(clock),
      ownTasks: () => ownTasks.tasks(),
      hostDomains: () => resolvConf.searchDomains(),
      linkTo: links && ((id: string) => links.linkTo(id)),
    }
    const names = new Names(sources, options, keeper && new KeeperNameSync(keeper, ipv6Of))
    this.#names = names
    this.#unsubscribes = [
      store.onCommit((commit) => {
        names.onStoreCommit(commit)
        this.#scheduleSync()
      }),
      ownTasks.onChange(() => {
        names.onOwnTasksChanged()
        this.#scheduleSync()
      }),
      links?.onChange(() => {
        names.onLinksChanged()
        this.#scheduleSync()
      }),
    ]
  }

  /** The name server address for containers; undefined while the resolver is not listening. */
  get address(): string | undefined {
    return this.#resolver === undefined ? undefined : this.#address
  }

  get problems(): readonly string[] {
    return this.#problems
  }

  /**
   * Has the keeper answer on the resolver's port, if the address exists already. After an upgrade,
   * this must happen before the firewall starts redirecting queries to that port.
   */
  async prepare(address: string): Promise<void> {
    const { keeper, log } = this.#components
    const sockets = keeper && (await borrowSockets({ keeper, log }, { address, port: this.#port }))
    if (sockets === undefined) return
    closeSync(sockets.datagrams)
    closeSync(sockets.streams)
  }

  /**
   * Moves the resolver to `address`, or stops it if undefined. Resolves after the first attempt.
   */
  listen(address: string | undefined): Promise<void> {
    return this.#queue.run(() => this.#rebind(address))
  }

  /** Stops answering queries. The keeper takes over unless `permanently` is set. */
  async close({ permanently }: { readonly permanently: boolean }): Promise<void> {
    this.#closed = true
    this.#syncTimer?.cancel()
    for (const unsubscribe of this.#unsubscribes) unsubscribe?.()
    // The keeper needs the changes that were still being collected.
    if (this.#syncTimer !== undefined && !permanently) await this.#names.refresh()
    const address = this.#address
    await this.listen(undefined)
    if (permanently) this.#closeKeeperSockets(address)
  }

  #scheduleSync(): void {
    if (this.#components.keeper === undefined) return
    this.#syncTimer ??= this.#components.clock.after(KEEPER_SYNC_MS, () => {
      this.#syncTimer = undefined
      // A refresh only reads state, so it cannot fail.
      void this.#names.refresh()
    })
  }

  async #rebind(address: string | undefined): Promise<void> {
    if (address === this.#address && (address === undefined || this.#resolver !== undefined)) return
    this.#retry?.cancel()
    this.#retry = undefined
    await this.#stopResolver()
    if (address !== undefined && address !== this.#address) this.#closeKeeperSockets(this.#address)
    this.#address = address
    if (address === undefined || this.#closed) return
    try {
      this.#resolver = await this.#startResolver(address)
      this.#problems = []
    } catch (error) {
      const { clock, log } = this.#components
      log.warn({ address, err: error }, 'resolver cannot listen; will retry')
      this.#problems = [errorText(error)]
      this.#retry = clock.after(LISTEN_RETRY_MS, () => void this.listen(address))
    }
    this.#components.onPass?.()
  }

  async #stopResolver(): Promise<void> {
    const resolver = this.#resolver
    this.#resolver = undefined
    if (resolver === undefined) return
    this.#components.keeper?.setResponder('keeper')
    await resolver.close()
  }

  async #startResolver(address: string): Promise<Resolver> {
    const { clock, random, log, ipv6Of, keeper } = this.#components
    // Load the names before the first query, since containers may have outlived the last daemon.
    await this.#names.refresh()
    const local = { address, port: this.#port }
    const sockets = keeper && (await borrowSockets({ keeper, log }, local))
    const components = { clock, random, log, upstream: this.#upstream, ipv6Of }
    const resolver = await Resolver.listen(
      { ...components, names: () => this.currentNames() },
      { ...local, sockets },
    )
    // The keeper still holds port 53 if release 0.2.0 ran before this daemon.
    dropSockets(keeper, { address, port: DNS_PORT })
    if (sockets !== undefined) {
      keeper?.ready()
      keeper?.setResponder('daemon')
    }
    return resolver
  }

  #closeKeeperSockets(address: string | undefined): void {
    if (address !== undefined) dropSockets(this.#components.keeper, { address, port: this.#port })
  }

  /** Refreshes the names and returns them. */
  async currentNames(): Promise<Names> {
    await this.#names.refresh()
    return this.#names
  }
}
