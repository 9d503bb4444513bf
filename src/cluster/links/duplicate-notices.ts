/**
 * Lets every node report when two machines run with the same identity
 * (`mesh/links/duplicate-identity.ts`). The stale machine often disconnects before every node has
 * seen both machines. The leader always sees both, so managers notify the other nodes. This is best
 * effort, and notices from workers are rejected.
 */
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import { DUPLICATE_REPORT_MS } from '../../mesh/links/duplicate-identity.ts'
import type { StoreView } from '../../store/view.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'

/** Carries the node's ID, followed by the addresses of its two machines. */
export const DUPLICATE_METHOD = meshMethod({
  name: 'cluster.twins',
  callers: 'managers',
  request: () => z.tuple([z.string()], z.string()).refine(({ length }) => length >= 3),
  response: ignored,
})
/**
 * Minimum interval between notices about one node. The two machines may take over the link from
 * each other many times a second.
 */
const NOTICE_INTERVAL_MS = 60_000

interface Components {
  readonly mesh: Pick<Mesh, 'self' | 'peers' | 'handle' | 'onPeer' | 'request'>
  readonly store: StoreView
  readonly clock: Clock
}

/** Sends this node's notices about duplicate identities, and stores those from managers. */
export class DuplicateNotices {
  readonly #components: Components
  readonly #received = new Map<
    string,
    { readonly locations: readonly string[]; readonly atMs: number }
  >()
  readonly #sentAtMs = new Map<string, number>()

  constructor(components: Components) {
    this.#components = components
    const { mesh, clock } = components
    mesh.handle(DUPLICATE_METHOD, ([nodeId, ...locations]) => {
      this.#received.set(nodeId, { locations: locations.slice(0, 2), atMs: clock.monotonicMs() })
    })
    mesh.onPeer((peer) => void this.#broadcast(peer))
  }

  /**
   * Returns the addresses at which a manager recently saw the node's two machines, or undefined if
   * no manager has reported any.
   */
  locationsOf(nodeId: string): readonly string[] | undefined {
    const { locations, atMs = 0 } = this.#received.get(nodeId) ?? {}
    return this.#components.clock.monotonicMs() - atMs > DUPLICATE_REPORT_MS ? undefined : locations
  }

  /**
   * If this node is a manager and the peer has a duplicate identity, notifies all peers. Never
   * rejects.
   */
  async #broadcast({ nodeId, duplicateAddresses: duplicates }: PeerState): Promise<void> {
    const { mesh, store, clock } = this.#components
    if (duplicates === undefined) return
    if (store.get('nodes', mesh.self.nodeId)?.spec.Role !== 'manager') return
    const nowMs = clock.monotonicMs()
    if (nowMs - (this.#sentAtMs.get(nodeId) ?? -NOTICE_INTERVAL_MS) < NOTICE_INTERVAL_MS) return
    this.#sentAtMs.set(nodeId, nowMs)
    const notify = (peer: PeerState) =>
      mesh.request(peer.nodeId, DUPLICATE_METHOD, [nodeId, ...duplicates])
    await Promise.allSettled(mesh.peers().map(notify))
  }
}
