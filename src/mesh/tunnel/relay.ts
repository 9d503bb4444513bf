/**
 * The middle node of a tunnel. It joins a neighbour's stream to a stream to the next node in the
 * path, and copies encrypted bytes that it cannot read.
 *
 * Tunnels are relayed only between members, since the mesh accepts streams from no one else. The
 * next hop is always a direct link, so tunnels never nest. A tunnel's memory is bounded by its
 * streams' credit (`STREAM_CREDIT_BYTES` in each direction) plus one chunk in flight. Relayed
 * chunks queue in the next link's congestion window along with this node's own byte streams, so a
 * tunnel gets the same share as one stream. Requests and Raft messages bypass that window.
 */
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Duplex, RequestOptions } from '../interfaces.ts'
import type { TunnelPosition } from './path.ts'

/** @limit networks Links that one node relays. A further one must find another path. */
const TUNNELS_MAX = 512
/**
 * Maximum number of tunnels from one neighbour, which limits the data buffered for slow targets to
 * 32 MiB.
 * @limit networks Relayed links that one node can open through one relay.
 */
export const TUNNELS_PER_PEER_MAX = 64
/** Timeout for the next node to accept the stream. */
const HOP_TIMEOUT_MS = 2_000

/**
 * Opens a stream to a neighbour over a direct link.
 * @throws UNAVAILABLE, TIMED_OUT, …
 */
type OpenHop = (
  nodeId: string,
  position: TunnelPosition,
  options: RequestOptions,
) => Promise<Duplex>

interface RelayComponents {
  readonly log: Logger
  readonly openHop: OpenHop
  isMember(nodeId: string): boolean
}

interface RelayLimits {
  readonly tunnels: number
  readonly tunnelsPerPeer: number
}

interface RelayedTunnel {
  readonly position: TunnelPosition
  readonly ends: Duplex[]
}

/** Relays other members' tunnels. */
export class Relay {
  readonly #components: RelayComponents
  readonly #limits: RelayLimits
  readonly #active = new Set<RelayedTunnel>()

  constructor(components: RelayComponents, limits: Partial<RelayLimits> = {}) {
    this.#components = components
    this.#limits = { tunnels: TUNNELS_MAX, tunnelsPerPeer: TUNNELS_PER_PEER_MAX, ...limits }
  }

  /**
   * Relays one tunnel until it ends.
   * @throws RESOURCE_EXHAUSTED, PERMISSION_DENIED, or the next hop's error
   */
  async forward(position: TunnelPosition, stream: Duplex): Promise<void> {
    this.#checkAllowed(position, stream.nodeId)
    const tunnel: RelayedTunnel = { position, ends: [stream] }
    this.#active.add(tunnel)
    try {
      const next = await this.#components.openHop(
        position.path[position.at + 1] ?? '',
        { path: position.path, at: position.at + 1 },
        { timeoutMs: HOP_TIMEOUT_MS },
      )
      tunnel.ends.push(next)
      await this.#pipeBothWays(stream, next)
    } finally {
      this.#active.delete(tunnel)
    }
  }

  /** Aborts tunnels whose path contains a node that is no longer a member. */
  prune(): void {
    for (const { position, ends } of this.#active) {
      if (position.path.every((id) => this.#components.isMember(id))) continue
      for (const end of ends) end.abort(new SwarmError('PERMISSION_DENIED', NON_MEMBER_MESSAGE))
    }
  }

  #checkAllowed(position: TunnelPosition, caller: string): void {
    if (!position.path.every((id) => this.#components.isMember(id))) {
      throw new SwarmError('PERMISSION_DENIED', NON_MEMBER_MESSAGE)
    }
    const { tunnels, tunnelsPerPeer } = this.#limits
    const callerCount = [...this.#active].filter(
      (tunnel) => tunnel.ends[0]?.nodeId === caller,
    ).length
    if (this.#active.size >= tunnels || callerCount >= tunnelsPerPeer) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'tunnel: this node has reached its tunnel limit')
    }
  }

  async #pipeBothWays(first: Duplex, second: Duplex): Promise<void> {
    try {
      await Promise.all([this.#copy(first, second), this.#copy(second, first)])
    } catch (error) {
      const reason = new SwarmError('UNAVAILABLE', `tunnel: ${errorText(error)}`)
      first.abort(reason)
      second.abort(reason)
      this.#components.log.debug({ err: error }, 'tunnel interrupted')
    }
  }

  async #copy(from: Duplex, to: Duplex): Promise<void> {
    for await (const chunk of from.source) await to.write(chunk)
    await to.end()
  }
}

const NON_MEMBER_MESSAGE = 'tunnel: the path contains non-members'
