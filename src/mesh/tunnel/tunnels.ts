/**
 * Source-routed tunnels connect this node to a member that it cannot reach directly, through one or
 * two members that can. The same handshake, multiplexer and session run over a tunnel as over a
 * socket, so it is transparent to requests, Raft and byte streams.
 *
 *   A ── stream {A,B,C} ──► B ── stream {A,B,C} ──► C     joined in B (`relay.ts`)
 *   A ◄═══════ Noise, Yamux, control and Raft streams ═══════► C
 *
 * The three handlers are registered before the mesh has members. One known weakness is that a
 * two-relay tunnel is kept when a shorter path appears, until it breaks or a direct link comes up.
 * libp2p's circuit relay is not used because it supports only one relay and keeps relayed data in
 * memory.
 */
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import * as z from 'zod'
import { SwarmError, errorText } from '../../base/errors.ts'
import { deadline } from '../../base/deadline.ts'
import { UPGRADE_TIMEOUT_MS } from '../transport/host.ts'
import type { Duplex, Mesh } from '../interfaces.ts'
import { LinkStates, type Neighbour, LINKS_METHOD } from './link-states.ts'
import { type TunnelPosition, TUNNEL_STREAM, checkPosition } from './path.ts'
import { Relay } from './relay.ts'
import { QUERY_TIMEOUT_MS, RELAYS_PER_RESPONSE_MAX, RouteFinder } from './route-finder.ts'
import { TunnelWire } from './tunnel-wire.ts'
import { meshMethod } from '../../base/mesh-method.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Method that asks which neighbours have a link to a given member. */
const RELAYS_METHOD = meshMethod({
  name: 'mesh.relays',
  callers: 'members',
  request: () => z.object({ target: z.string() }),
  response: () => z.array(z.string()),
})
/** Timeout for a tunnel's handshake, across all hops. */
export const TUNNEL_TIMEOUT_MS = 4_000

/** The mesh operations that tunnels depend on. Nodes are addressed by ID. */
export interface TunnelTransport extends Pick<Mesh, 'handle' | 'handleStream'> {
  /** Returns all members except this node. */
  members(): readonly string[]
  /** Returns undefined unless `nodeId` is another member. */
  peerIdOf(nodeId: string): string | undefined
  /** Returns the links to announce. Only the direct ones can carry tunnels. */
  neighbours(): readonly Neighbour[]
  /**
   * Like the mesh's method, but never opens a link or keeps one from being released.
   * @throws UNAVAILABLE if there is no session
   */
  readonly request: Mesh['request']
  /** Like `request`, and uses only a direct session. */
  readonly openStream: Mesh['openStream']
}

/** Upgrades tunnel wires to libp2p connections. */
interface WireHost {
  upgradeOutbound(wire: MultiaddrConnection, signal: AbortSignal): Promise<Connection>
  upgradeInbound(wire: MultiaddrConnection, signal: AbortSignal): Promise<void>
}

interface TunnelsComponents extends ClockAndLog {
  readonly transport: TunnelTransport
  readonly host: WireHost
  /** Called when a neighbour's links have changed, which may make more members reachable. */
  onLinksChanged(neighbour: string): void
}

/** The tunnels of one node: those that it uses and those that it relays. */
export class Tunnels {
  readonly relay: Relay
  readonly links: LinkStates
  readonly #self: string
  readonly #components: TunnelsComponents
  readonly #routes: RouteFinder

  /** `incarnation` identifies this node's current run, and changes when it restarts. */
  constructor(
    self: { readonly nodeId: string; readonly incarnation: string },
    components: TunnelsComponents,
  ) {
    const { clock, log, transport } = components
    this.#self = self.nodeId
    this.#components = components
    this.links = new LinkStates(self, {
      clock,
      log,
      neighbours: () => transport.neighbours(),
      members: () => transport.members(),
      send: (to, body) => transport.request(to, LINKS_METHOD, body, {}),
    })
    this.#routes = new RouteFinder(self.nodeId, {
      clock,
      log,
      links: this.links,
      neighbours: () => transport.neighbours().filter(({ via }) => via === undefined),
      members: () => transport.members(),
      queryRelays: (neighbour, target) => this.#queryRelays(neighbour, target),
    })
    this.relay = new Relay({
      log,
      openHop: (to, position, options) =>
        transport.openStream(to, TUNNEL_STREAM, position, options),
      isMember: (nodeId) => nodeId === self.nodeId || transport.peerIdOf(nodeId) !== undefined,
    })
    this.#register()
  }

  /** Call when the members may have changed. */
  membersChanged(): void {
    this.links.membersChanged()
    this.relay.prune()
  }

  /** Connects to `target` through other members. Returns undefined if no path is known. */
  async open(target: string): Promise<Connection | undefined> {
    const path = await this.#routes.find(target)
    if (path === undefined) return undefined
    try {
      return await this.#openPath(path)
    } catch (error) {
      this.#routes.avoid(path)
      throw error
    }
  }

  close(): void {
    this.links.close()
  }

  #register(): void {
    const { transport } = this.#components
    transport.handle(LINKS_METHOD, (body, from) => {
      if (this.links.record(from, body)) this.#components.onLinksChanged(from)
      return null
    })
    transport.handle(RELAYS_METHOD, ({ target }, from) => {
      const relays = this.#routes.relaysTo(target).filter((id) => id !== from)
      return relays.slice(0, RELAYS_PER_RESPONSE_MAX)
    })
    transport.handleStream(TUNNEL_STREAM, (header, stream) => this.#onStream(header, stream))
  }

  async #onStream(position: TunnelPosition, stream: Duplex): Promise<void> {
    checkPosition(position, { self: this.#self, caller: stream.nodeId })
    if (position.at < position.path.length - 1) await this.relay.forward(position, stream)
    else await this.#accept(position, stream)
  }

  /**
   * Accepts a tunnel at its target. The handshake fails unless the peer is the path's first node.
   */
  async #accept(position: TunnelPosition, stream: Duplex): Promise<void> {
    const ends = {
      peerId: this.#peerIdOf(position.path[0]),
      relayPeerId: this.#peerIdOf(stream.nodeId),
    }
    const wire = new TunnelWire(stream, { ...ends, direction: 'inbound' })
    const { clock, host } = this.#components
    using timeout = deadline(clock, UPGRADE_TIMEOUT_MS, 'tunnel')
    try {
      await host.upgradeInbound(wire, timeout.signal)
    } catch (error) {
      const failure = new SwarmError('PERMISSION_DENIED', `tunnel: ${errorText(error)}`)
      wire.abort(failure)
      throw failure
    }
    await wire.closed
  }

  async #openPath(path: readonly string[]): Promise<Connection> {
    const { clock, transport, host } = this.#components
    const target = path.at(-1) ?? ''
    using timeout = deadline(clock, TUNNEL_TIMEOUT_MS, `tunnel to node ${target}`)
    const { signal } = timeout
    const ends = { peerId: this.#peerIdOf(target), relayPeerId: this.#peerIdOf(path[1]) }
    const position: TunnelPosition = { path, at: 1 }
    const stream = await transport.openStream(path[1] ?? '', TUNNEL_STREAM, position, { signal })
    const wire = new TunnelWire(stream, { ...ends, direction: 'outbound' })
    try {
      return await host.upgradeOutbound(wire, signal)
    } catch (error) {
      const failure = new SwarmError('UNAVAILABLE', `tunnel to node ${target}: ${errorText(error)}`)
      wire.abort(failure)
      throw failure
    }
  }

  async #queryRelays(neighbour: string, target: string): Promise<readonly string[]> {
    const { transport } = this.#components
    const options = { timeoutMs: QUERY_TIMEOUT_MS }
    const response = await transport.request(neighbour, RELAYS_METHOD, { target }, options)
    return response
      .slice(0, RELAYS_PER_RESPONSE_MAX)
      .filter((id) => transport.peerIdOf(id) !== undefined)
  }

  #peerIdOf(nodeId: string | undefined): string {
    const peerId = nodeId === undefined ? undefined : this.#components.transport.peerIdOf(nodeId)
    if (peerId !== undefined) return peerId
    throw new SwarmError('PERMISSION_DENIED', `tunnel: node ${nodeId} is not a member`)
  }
}
