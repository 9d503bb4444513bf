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

/** Keeps the keeper's table in sync with the names. */
export class KeeperNameSync implements NamesListener {
  readonly #keeper: NameKeeper
  readonly #ipv6Of: ((address: string) => string | undefined) | undefined
  /**
   * The last entries sent for networks (`w`) and callers (`c`). Both are reported as full sets,
   * which are compared with these entries to find the changes.
   */
  #sent = { w: new Map<string, string>(), c: new Map<string, string>() }

  constructor(keeper: NameKeeper, ipv6Of?: (address: string) => string | undefined) {
    this.#keeper = keeper
    this.#ipv6Of = ipv6Of
    keeper.renew()
  }

  onName(key: string, entry: NameEntry | undefined): void {
    this.#set(`n${key}`, entry && [ttlOf(entry), ...entry.addresses].join(' '))
  }

  onReverse(key: string, name: string | undefined): void {
    this.#set(`r${key}`, name !== undefined && SAFE_TOKEN.test(name) ? name : undefined)
  }

  onNetworks(networks: ReadonlyMap<string, Network>): void {
    this.#replace('w', new Map([...networks].map(([id, value]) => [id, networkLine(value)])))
  }

  onCallers(callers: ReadonlyMap<string, Caller>): void {
    this.#replace(
      'c',
      new Map([...callers].map(([address, value]) => [address, callerLine(value)])),
    )
    // The IPv6 prefix is known once there are tasks, but not always at daemon start-up.
    this.#set('6', this.#ipv6Of?.('0.0.0.0'))
  }

  #replace(kind: 'w' | 'c', lines: Map<string, string>): void {
    const before = this.#sent[kind]
    for (const key of before.keys()) if (!lines.has(key)) this.#set(`${kind}${key}`, undefined)
    for (const [key, line] of lines) {
      if (before.get(key) !== line) this.#set(`${kind}${key}`, line)
    }
    this.#sent = { ...this.#sent, [kind]: lines }
  }

  #set(key: string, value: string | undefined): void {
    if (SAFE_TOKEN.test(key)) this.#keeper.set(key, value)
  }
}

function networkLine(network: Network): string {
  const name = SAFE_TOKEN.test(network.spec.Name) ? network.spec.Name.toLowerCase() : network.id
  return `${name} ${isIpv6Network(network) ? 1 : 0}`
}

function callerLine({ outside, networkIds, servers = [] }: Caller): string {
  const usable = servers.filter((server) => SAFE_TOKEN.test(server)).slice(0, SERVERS_MAX)
  return [outside ? 1 : 0, networkIds.join(','), ...usable].join(' ')
}
