/**
 * Tells the keeper (`native/keeper/names.c`) the names that it answers while no daemon does. It is
 * told what changes, so its table costs no more than the change did.
 */
import type { Network } from '../../store/tables/networks.ts'
import { isIpv6Network } from '../../store/ipv6.ts'
import type { Caller, NamesListener } from './names.ts'
import { ttlOf } from './responder.ts'
import type { NameEntry } from './service-names.ts'

/** Holds sockets, and answers on those of the resolver, when this process is gone. */
export interface NameKeeper {
  /** Its socket for `udp 10.0.0.1 53`, say, which this process may read too. @throws */
  listen(what: string): Promise<number>
  /** Closes that socket. */
  drop(what: string): void
  /** What is set from now on replaces all that it knows when `ready` is called. */
  renew(): void
  /** A line of its table; undefined removes it. */
  set(key: string, value: string | undefined): void
  /** See `renew`. */
  ready(): void
  /** Who answers from now on. */
  giveNames(to: 'daemon' | 'keeper'): void
}

/**
 * What may be a key, or a field of a value, in the keeper's line protocol. Anything else would add
 * a field or a command, or exceed the keeper's line limit, and is not a usable name or address.
 */
const WORD = /^[^\s\p{Cc}]{1,512}$/u

/** The keeper asks only this many of a caller's DNS servers (`native/keeper/forward.c`). */
const SERVERS_MAX = 3

/** Keeps the keeper's table equal to the names. */
export class KeptNames implements NamesListener {
  readonly #keeper: NameKeeper
  readonly #ipv6Of: ((address: string) => string | undefined) | undefined
  /** Keys of networks and callers, with their values: these come as a whole. */
  #whole = { w: new Map<string, string>(), c: new Map<string, string>() }

  constructor(keeper: NameKeeper, ipv6Of?: (address: string) => string | undefined) {
    this.#keeper = keeper
    this.#ipv6Of = ipv6Of
    keeper.renew()
  }

  onName(key: string, entry: NameEntry | undefined): void {
    this.#set(`n${key}`, entry && [ttlOf(entry), ...entry.addresses].join(' '))
  }

  onReverse(key: string, name: string | undefined): void {
    this.#set(`r${key}`, name !== undefined && WORD.test(name) ? name : undefined)
  }

  onNetworks(networks: ReadonlyMap<string, Network>): void {
    this.#replace('w', new Map([...networks].map(([id, one]) => [id, networkLine(one)])))
  }

  onCallers(callers: ReadonlyMap<string, Caller>): void {
    this.#replace('c', new Map([...callers].map(([address, one]) => [address, callerLine(one)])))
    // Known when there are tasks, not always when this daemon starts.
    this.#set('6', this.#ipv6Of?.('0.0.0.0'))
  }

  #replace(kind: 'w' | 'c', lines: Map<string, string>): void {
    const before = this.#whole[kind]
    for (const key of before.keys()) if (!lines.has(key)) this.#set(`${kind}${key}`, undefined)
    for (const [key, line] of lines) {
      if (before.get(key) !== line) this.#set(`${kind}${key}`, line)
    }
    this.#whole = { ...this.#whole, [kind]: lines }
  }

  #set(key: string, value: string | undefined): void {
    if (WORD.test(key)) this.#keeper.set(key, value)
  }
}

function networkLine(network: Network): string {
  const name = WORD.test(network.spec.Name) ? network.spec.Name.toLowerCase() : network.id
  return `${name} ${isIpv6Network(network) ? 1 : 0}`
}

function callerLine({ outside, networkIds, servers = [] }: Caller): string {
  const usable = servers.filter((server) => WORD.test(server)).slice(0, SERVERS_MAX)
  return [outside ? 1 : 0, networkIds.join(','), ...usable].join(' ')
}
