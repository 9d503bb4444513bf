/**
 * Lets every node report when two machines run with the same identity. There are two ways to learn
 * of it. While both machines connect, their peers see them alternate
 * (`mesh/links/duplicate-identity.ts`). Once one has fallen behind and disconnected, it keeps
 * telling a manager (`damage-reporter.ts`).
 *
 * Managers notify all their peers. A worker notifies only the duplicated node, which is how the
 * only manager of a swarm learns of its own clone.
 */
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import { DUPLICATE_REPORT_MS, UNKNOWN_ADDRESS } from '../../mesh/links/duplicate-identity.ts'
import type { StoreView } from '../../store/view.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'

/** Carries the node's ID, followed by the addresses of its two machines. */
export const DUPLICATE_METHOD = meshMethod({
  name: 'cluster.twins',
  callers: 'members',
  request: () =>
    z.tuple([z.string()], z.string().regex(/^[\w .:]{1,64}$/)).refine(({ length }) => length >= 3),
  response: ignored,
})
/**
 * Minimum interval between broadcasts about one node. The two machines may take over the link from
 * each other many times a second.
 */
const BROADCAST_INTERVAL_MS = 20_000

interface Components {
  readonly mesh: Pick<Mesh, 'self' | 'peer' | 'peers' | 'handle' | 'onPeer' | 'request'>
  readonly store: StoreView
  readonly clock: Clock
}

/** Sends this node's notices about duplicate identities, and stores those of others. */
export class DuplicateNotices {
  readonly #components: Components
  readonly #notices = new Map<
    string,
    { readonly locations: readonly string[]; readonly atMs: number }
  >()
  readonly #broadcastAtMs = new Map<string, number>()

  constructor(components: Components) {
    this.#components = components
    const { mesh } = components
    mesh.handle(DUPLICATE_METHOD, ([nodeId, ...locations], from) => {
      if (nodeId !== mesh.self.nodeId && !this.#isManager(from))
        throw new SwarmError('PERMISSION_DENIED', 'only a manager may report another node')
      this.#record(nodeId, locations.slice(0, 2))
    })
    mesh.onPeer((peer) => void this.#onPeer(peer))
  }

  /** Returns the addresses of the node's two machines, or undefined without a recent notice. */
  locationsOf(nodeId: string): readonly string[] | undefined {
    const { locations, atMs = 0 } = this.#notices.get(nodeId) ?? {}
    return this.#components.clock.monotonicMs() - atMs > DUPLICATE_REPORT_MS ? undefined : locations
  }

  /**
   * Handles the report of a machine that cannot use its Raft log. That machine has no links, so a
   * response from its node comes from a second machine. Without one, the disk is merely damaged.
   */
  async onDamageReport(nodeId: string, address = UNKNOWN_ADDRESS): Promise<void> {
    const peer = this.#components.mesh.peer(nodeId)
    if (peer?.reachable !== true) return
    const locations = [address, peer.address ?? UNKNOWN_ADDRESS].toSorted()
    if ((await this.#notify([peer], nodeId, locations)) === 0) return
    this.#record(nodeId, locations)
    void this.#broadcast(nodeId, locations)
  }

  /** Tells whichever machine holds the link, so that both know before either of them leaves. */
  async #onPeer(peer: PeerState): Promise<void> {
    const { nodeId, reachable, duplicateAddresses: locations } = peer
    if (locations === undefined || !reachable) return
    await Promise.all([this.#notify([peer], nodeId, locations), this.#broadcast(nodeId, locations)])
  }

  #record(nodeId: string, locations: readonly string[]): void {
    this.#notices.set(nodeId, { locations, atMs: this.#components.clock.monotonicMs() })
  }

  #isManager(nodeId: string): boolean {
    return this.#components.store.get('nodes', nodeId)?.spec.Role === 'manager'
  }

  async #broadcast(nodeId: string, locations: readonly string[]): Promise<void> {
    const { mesh, clock } = this.#components
    const nowMs = clock.monotonicMs()
    const dueMs = (this.#broadcastAtMs.get(nodeId) ?? -Infinity) + BROADCAST_INTERVAL_MS
    if (nowMs < dueMs || !this.#isManager(mesh.self.nodeId)) return
    this.#broadcastAtMs.set(nodeId, nowMs)
    const others = mesh.peers().filter((peer) => peer.nodeId !== nodeId)
    await this.#notify(others, nodeId, locations)
  }

  /** Returns the number of peers that have accepted the notice. Never rejects. */
  async #notify(
    peers: readonly PeerState[],
    nodeId: string,
    locations: readonly string[],
  ): Promise<number> {
    const { mesh } = this.#components
    const results = await Promise.allSettled(
      peers.map((peer) => mesh.request(peer.nodeId, DUPLICATE_METHOD, [nodeId, ...locations])),
    )
    return results.filter(({ status }) => status === 'fulfilled').length
  }
}
