/**
 * Starts a repair when another program changes the kernel's network state, for example with
 * `nft flush ruleset`. All components share one subscription, which opens for the first of them.
 *
 * An event names the socket that caused it, so a component's own netlink requests start no check.
 * Its runs of `nft` and its new devices do, and that check then finds nothing to change.
 */
import type { Native } from '../../host/addon.ts'
import type { NetlinkMessage } from '../netlink/message.ts'
import { NetlinkMonitor } from '../netlink/monitor.ts'
import { isNetlinkError, type NetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { EVENT_GROUPS, decodeEvent, type KernelEvent } from './kernel-events.ts'
import { RepairLoop, type RepairComponents, type Repairable } from './repair-loop.ts'

type EventProtocol = keyof typeof EVENT_GROUPS

/** Says which events concern a component. */
export interface EventFilter {
  /** The sockets through which the component makes its own changes. */
  readonly sockets: { readonly [Name in EventProtocol]?: Pick<NetlinkSocket, 'portId'> }
  isAffectedBy(event: KernelEvent): boolean
  /** Selects rtnetlink messages by their type, also those that another component caused. */
  isAffectedByRouting?(type: number): boolean
}

export type RepairWatch = Pick<RepairLoop, 'request' | 'stop'>

export class KernelRepairs implements Disposable {
  readonly #components: RepairComponents & { readonly native: Native }
  readonly #netns: string | undefined
  readonly #loops = new Map<RepairLoop, EventFilter>()
  readonly #monitors: NetlinkMonitor[] = []
  #subscribed: Promise<unknown> | undefined
  #isClosed = false

  constructor(components: RepairComponents & { readonly native: Native }, netns?: string) {
    this.#components = components
    this.#netns = netns
  }

  /** Repairs `target` after each change that concerns it, until the watch is stopped. */
  async watch(target: Repairable, filter: EventFilter): Promise<RepairWatch> {
    const loop = new RepairLoop(this.#components, target)
    this.#loops.set(loop, filter)
    this.#subscribed ??= Promise.all([this.#subscribe('route'), this.#subscribe('netfilter')])
    await this.#subscribed
    const stop = (): void => {
      this.#loops.delete(loop)
      loop.stop()
    }
    return { request: () => loop.request(), stop }
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    for (const loop of this.#loops.keys()) loop.stop()
    for (const monitor of this.#monitors) monitor.close()
  }

  async #subscribe(protocol: EventProtocol): Promise<void> {
    const options = { protocol, netns: this.#netns, groups: EVENT_GROUPS[protocol] }
    try {
      const monitor = await NetlinkMonitor.open(this.#components.native, options, {
        onMessage: (message) => this.#onMessage(protocol, message),
        onLost: (error) => this.#onLost(error),
      })
      this.#monitors.push(monitor)
      if (this.#isClosed) monitor.close()
    } catch (error) {
      if (!isNetlinkError(error)) throw error
      this.#warn(error)
    }
  }

  #onMessage(protocol: EventProtocol, message: NetlinkMessage): void {
    const filters = [...this.#loops]
    for (const [loop, filter] of filters) {
      if (protocol === 'route' && filter.isAffectedByRouting?.(message.type)) loop.request()
    }
    // Most events come from our own sockets, and are not worth decoding.
    const isOwn = filters.some(([, { sockets }]) => sockets[protocol]?.portId === message.portId)
    if (isOwn) return
    try {
      const event = decodeEvent(protocol, message)
      if (event === undefined) return
      for (const [loop, filter] of filters) if (filter.isAffectedBy(event)) loop.request()
    } catch (error) {
      if (!isNetlinkError(error)) throw error
      this.#requestAll()
    }
  }

  #onLost(error: NetlinkError): void {
    if (!isNetlinkError(error, 'ENOBUFS', 'EMSGSIZE')) this.#warn(error)
    this.#requestAll()
  }

  #requestAll(): void {
    for (const loop of this.#loops.keys()) loop.request()
  }

  #warn(error: unknown): void {
    const message = 'cannot watch the kernel; changes by other programs will be repaired late'
    this.#components.log.warn({ err: error }, message)
  }
}
