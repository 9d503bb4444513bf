/**
 * Keeps the node's resolver where its containers look for it: on the gateway address of the node's
 * subnet, from the moment that the bridge carries it. The port cannot be had at once (another
 * program, an address that is not there yet): tried again by timer, and containers started
 * meanwhile are told the host's own servers.
 *
 * Where there is a keeper, it opens the port, and answers when this daemon does not: it is told
 * each change of the names soon after it, asked or not.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { StoreView } from '../../store/view.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { OwnTasks } from '../own-tasks.ts'
import { TimeSlices } from '../time-slices.ts'
import { KeptNames } from './kept-names.ts'
import type { NameKeeper } from './kept-names.ts'
import { Names } from './names.ts'
import { ResolvConf } from './resolv-conf.ts'
import { DNS_PORT, Resolver } from './resolver.ts'
import type { ResolverSockets } from './resolver.ts'
import { Upstream } from './upstream.ts'

/** Milliseconds between attempts to listen. */
export const LISTEN_RETRY_MS = 5_000

/** Milliseconds in which changes gather before the keeper is told of them. */
const KEPT_AFTER_MS = 100

/** What the service needs. */
interface DnsComponents {
  readonly store: StoreView
  readonly ownTasks: OwnTasks
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** The IPv6 address that belongs to an IPv4 one of the swarm; absent: there are none. */
  readonly ipv6Of?: (address: string) => string | undefined
  /** Absent: nobody answers when this process does not. */
  readonly keeper?: NameKeeper | undefined
}

/** Whose names, and what the node can do with them. */
interface DnsOptions {
  readonly nodeId: string
  readonly hasVirtualAddresses: boolean
  readonly routed: boolean
  /** Default 53. */
  readonly port?: number
}

/** The node's resolver. */
export class DnsService {
  readonly #components: DnsComponents
  readonly #options: DnsOptions
  readonly #upstream: Upstream
  readonly #undo: readonly (() => void)[]
  readonly #names: Names
  #resolver: Resolver | undefined
  #address: string | undefined
  readonly #queue = new SerialQueue()
  #retry: Timer | undefined
  /** Set while changes gather for the keeper. */
  #telling: Timer | undefined
  #closed = false

  constructor(components: DnsComponents, options: DnsOptions) {
    const { store, ownTasks, clock, random, keeper, ipv6Of } = components
    this.#components = components
    this.#options = options
    const hosts = new ResolvConf(clock)
    this.#upstream = new Upstream({ clock, random, servers: () => hosts.servers() })
    const sources = { store, slices: new TimeSlices(clock), ownTasks: () => ownTasks.tasks() }
    const names = new Names(sources, options, keeper && new KeptNames(keeper, ipv6Of))
    this.#names = names
    this.#undo = [
      store.onCommit((commit) => {
        names.noteCommit(commit)
        this.#tellSoon()
      }),
      ownTasks.onChange(() => {
        names.noteOwnTasks()
        this.#tellSoon()
      }),
    ]
  }

  /** The address that containers may be told; undefined while nothing answers there. */
  get address(): string | undefined {
    return this.#resolver === undefined ? undefined : this.#address
  }

  /** Moves to `address`, or stops answering. Resolves when that has been tried. */
  listen(address: string | undefined): Promise<void> {
    return this.#queue.run(() => this.#move(address))
  }

  /** Stops answering; the keeper goes on, unless this is `forGood`. */
  async close({ forGood }: { readonly forGood: boolean }): Promise<void> {
    this.#closed = true
    this.#telling?.cancel()
    for (const undo of this.#undo) undo()
    const address = this.#address
    await this.listen(undefined)
    if (forGood) this.#drop(address)
  }

  #tellSoon(): void {
    if (this.#components.keeper === undefined) return
    this.#telling ??= this.#components.clock.after(KEPT_AFTER_MS, () => {
      this.#telling = undefined
      // Only reads: it cannot fail.
      void this.#names.refresh()
    })
  }

  async #move(address: string | undefined): Promise<void> {
    if (address === this.#address && (address === undefined || this.#resolver !== undefined)) return
    this.#retry?.cancel()
    this.#retry = undefined
    await this.#stopAnswering()
    if (address !== undefined && address !== this.#address) this.#drop(this.#address)
    this.#address = address
    if (address === undefined || this.#closed) return
    try {
      this.#resolver = await this.#answerAt(address)
    } catch (error) {
      const { clock, log } = this.#components
      log.warn({ address, error: errorText(error) }, 'resolver cannot listen, trying again')
      this.#retry = clock.after(LISTEN_RETRY_MS, () => void this.listen(address))
    }
  }

  async #stopAnswering(): Promise<void> {
    const resolver = this.#resolver
    this.#resolver = undefined
    if (resolver === undefined) return
    this.#components.keeper?.giveNames('keeper')
    await resolver.close()
  }

  async #answerAt(address: string): Promise<Resolver> {
    const { clock, random, log, ipv6Of, keeper } = this.#components
    // Before the first question: the names of containers that ran on are not known yet.
    await this.#names.refresh()
    const sockets = await this.#borrow(address)
    const parts = { clock, random, log, upstream: this.#upstream, ipv6Of }
    const resolver = await Resolver.listen(
      { ...parts, names: () => this.currentNames() },
      { address, port: this.#options.port, sockets },
    )
    if (sockets !== undefined) {
      keeper?.ready()
      keeper?.giveNames('daemon')
    }
    return resolver
  }

  /** The keeper's sockets. Undefined where it cannot open them: nor can we then, or it is gone. */
  async #borrow(address: string): Promise<ResolverSockets | undefined> {
    const { keeper, log } = this.#components
    if (keeper === undefined) return undefined
    const [datagrams, streams] = this.#socketsAt(address)
    try {
      return { datagrams: await keeper.listen(datagrams), streams: await keeper.listen(streams) }
    } catch (error) {
      log.debug({ address, error: errorText(error) }, 'the keeper cannot listen')
      this.#drop(address)
      return undefined
    }
  }

  #drop(address: string | undefined): void {
    if (address === undefined) return
    for (const socket of this.#socketsAt(address)) this.#components.keeper?.drop(socket)
  }

  #socketsAt(address: string): readonly [string, string] {
    const { port = DNS_PORT } = this.#options
    return [`udp ${address} ${port}`, `tcp ${address} ${port}`]
  }

  /** The names of this moment. */
  async currentNames(): Promise<Names> {
    await this.#names.refresh()
    return this.#names
  }
}
