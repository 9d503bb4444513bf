/**
 * Tells a periodic repair whether the kernel's state may have changed since it last asked. Reading
 * the whole state takes about a hundred requests, which would be an idle node's largest cost.
 *
 * nftables counts its transactions, so one request covers all of its tables. Devices, addresses,
 * routes, rules and forwarding settings are watched through their events. The subscription ends at
 * the first event, so a busy host pays for at most one between two calls.
 */
import { isSwarmError } from '../../base/errors.ts'
import type { Native } from '../../host/addon.ts'
import { NetlinkMonitor } from './monitor.ts'
import { decodeGeneration, getGeneration } from './netfilter/nft-generation.ts'
import { RTNLGRP } from './rtnetlink/route-layout.ts'
import type { NetlinkSocket } from './socket.ts'

/** One call in this many reports a change regardless, because some state cannot be watched. */
export const FULL_CHECK_CALLS = 10

/** Neighbours are left out, because ARP changes them all the time. */
const WATCHED_GROUPS = Object.values(RTNLGRP).filter((group) => group !== RTNLGRP.neighbour)

interface RoutingTarget {
  readonly native: Native
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

export class ChangeWatch {
  readonly #netfilter: NetlinkSocket
  readonly #routing: RoutingTarget | undefined
  #generation: number | undefined
  /** Set while no routing event has arrived since the last call. */
  #monitor: NetlinkMonitor | undefined
  #calls = 0
  #isClosed = false

  /** Without `routing`, only nftables is watched. */
  constructor(netfilter: NetlinkSocket, routing?: RoutingTarget) {
    this.#netfilter = netfilter
    this.#routing = routing
  }

  /** Call this before reading the state, so that the next call reports any later change. */
  async mayHaveChanged(): Promise<boolean> {
    const before = this.#generation
    const hasRoutingChanged = this.#routing !== undefined && this.#monitor === undefined
    this.#calls += 1
    try {
      if (hasRoutingChanged) await this.#subscribe(this.#routing)
      this.#generation = decodeGeneration(await this.#netfilter.request(getGeneration()))
    } catch (error) {
      if (!isSwarmError(error)) throw error
      // The caller now reads the state, and reports the error if netlink still fails.
      this.#generation = undefined
      return true
    }
    return hasRoutingChanged || this.#generation !== before || this.#calls % FULL_CHECK_CALLS === 0
  }

  close(): void {
    this.#isClosed = true
    this.#unsubscribe()
  }

  async #subscribe({ native, netns }: RoutingTarget): Promise<void> {
    const options = { protocol: 'route', netns, groups: WATCHED_GROUPS } as const
    const onEvent = (): void => this.#unsubscribe()
    const handlers = { onMessage: onEvent, onLost: onEvent }
    this.#monitor = await NetlinkMonitor.open(native, options, handlers)
    if (this.#isClosed) this.#unsubscribe()
  }

  #unsubscribe(): void {
    this.#monitor?.close()
    this.#monitor = undefined
  }
}
