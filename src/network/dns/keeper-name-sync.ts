/**
 * Sends the keeper (`native/keeper/names.c`) the names to serve while the daemon is down. Only
 * changes are sent, so the cost of an update is proportional to the change.
 */
import type { Network } from '../../store/tables/networks.ts'
import { isIpv6Network } from '../../store/ipv6.ts'
import type { Caller, NamesListener } from './names.ts'
import { ttlOf } from './responder.ts'
import type { NameEntry } from './service-names.ts'

/** Holds sockets open and answers DNS queries while the daemon is down. */
export interface NameKeeper {
  /** Returns a shared socket descriptor for a spec such as `udp 10.0.0.1 53`. @throws on failure */
  listen(spec: string): Promise<number>
  /** Closes the socket with this spec. */
  drop(spec: string): void
  /** Starts a new table, which replaces the current one when `ready` is called. */
  renew(): void
  /** Sets an entry in the table, or removes it if `value` is undefined. */
  set(key: string, value: string | undefined): void
  /** Switches to the table that `renew` started. */
  ready(): void
  /** Selects which process answers queries. */
  setResponder(to: 'daemon' | 'keeper'): void
}

/**
 * Matches a valid key or value field in the keeper's line protocol. Anything else would inject a
 * field or a command, or exceed the keeper's line limit, and is not a usable name or address.
 */
const SAFE_TOKEN = /^[^\s\p{Cc}]{1,512}$/u

/** The keeper queries only this many of a caller's DNS servers (`native/keeper/forward.c`). */
const SERVERS_MAX = 3

/** A set of the keeper's entries that is replaced as a whole. Only the differences are sent. */
export class KeeperTable {
  readonly #keeper: NameKeeper
  #sent: ReadonlyMap<string, string> = new Map()

  constructor(keeper: NameKeeper) {
    this.#keeper = keeper
  }

  replace(entries: ReadonlyMap<string, string>): void {
    for (const key of this.#sent.keys()) if (!entries.has(key)) send(this.#keeper, key, undefined)
    for (const [key, value] of entries) {
      if (this.#sent.get(key) !== value) send(this.#keeper, key, value)
    }
    this.#sent = entries
  }
}

/** Keeps the keeper's table in sync with the names. */
export class KeeperNameSync implements NamesListener {
  readonly #keeper: NameKeeper
  readonly #ipv6Of: ((address: string) => string | undefined) | undefined
  readonly #networks: KeeperTable
  readonly #callers: KeeperTable

  constructor(keeper: NameKeeper, ipv6Of?: (address: string) => string | undefined) {
    this.#keeper = keeper
    this.#ipv6Of = ipv6Of
    this.#networks = new KeeperTable(keeper)
    this.#callers = new KeeperTable(keeper)
    keeper.renew()
  }

  onName(key: string, entry: NameEntry | undefined): void {
    send(this.#keeper, `n${key}`, entry && nameLine(entry))
  }

  onReverse(key: string, name: string | undefined): void {
    send(this.#keeper, `r${key}`, name !== undefined && SAFE_TOKEN.test(name) ? name : undefined)
  }

  onNetworks(networks: ReadonlyMap<string, Network>): void {
    const entries = [...networks].map(([id, network]) => {
      const line = networkLine({ id, name: network.spec.Name, hasIpv6: isIpv6Network(network) })
      return [`w${id}`, line] as const
    })
    this.#networks.replace(new Map(entries))
  }

  onCallers(callers: ReadonlyMap<string, Caller>): void {
    this.#callers.replace(
      new Map([...callers].map(([address, caller]) => [`c${address}`, callerLine(caller)])),
    )
    // The IPv6 prefix is known once there are tasks, but not always at daemon start-up.
    send(this.#keeper, '6', this.#ipv6Of?.('0.0.0.0'))
  }
}

function send(keeper: NameKeeper, key: string, value: string | undefined): void {
  if (SAFE_TOKEN.test(key)) keeper.set(key, value)
}

export function nameLine(entry: NameEntry): string {
  return [ttlOf(entry), ...entry.addresses].join(' ')
}

/** `hasIpv6` means that the network's IPv6 addresses are derived from its IPv4 addresses. */
export function networkLine(network: {
  readonly id: string
  readonly name: string
  readonly hasIpv6: boolean
}): string {
  const { id, name, hasIpv6 } = network
  return `${SAFE_TOKEN.test(name) ? name.toLowerCase() : id} ${hasIpv6 ? 1 : 0}`
}

export function callerLine({ outside, networkIds, servers = [] }: Caller): string {
  const usable = servers.filter((server) => SAFE_TOKEN.test(server)).slice(0, SERVERS_MAX)
  return [outside ? 1 : 0, networkIds.join(','), ...usable].join(' ')
}
