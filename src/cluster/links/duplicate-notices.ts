/**
 * Lets all nodes name two machines that run as one (`mesh/links/duplicate-identity.ts`). The one
 * that is behind often withdraws before every node has met both, but not before the leader has: so
 * a manager tells the others what it found. Best effort, and a worker's word counts for nothing.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Mesh, PeerState } from '../../mesh/ports.ts'
import { TWINS_NAMED_MS } from '../../mesh/links/duplicate-identity.ts'
import { Row } from '../../raft/runtime/wire/row-reader.ts'
import type { StoreView } from '../../store/view.ts'

const METHOD = 'cluster.twins'
/** Pause between two notices about one node, whose machines may take turns many times a second. */
const REPEAT_MS = 60_000

interface Components {
  readonly mesh: Pick<Mesh, 'self' | 'peers' | 'handle' | 'onPeer' | 'request'>
  readonly store: StoreView
  readonly clock: Clock
}

/** What managers have said about such machines, and this node's own notices. */
export class TwinNotices {
  readonly #components: Components
  readonly #heard = new Map<string, { readonly places: readonly string[]; readonly atMs: number }>()
  readonly #toldMs = new Map<string, number>()

  constructor(components: Components) {
    this.#components = components
    const { mesh } = components
    mesh.handle(METHOD, (body, from) => Promise.resolve(this.#onNotice(body, from)))
    mesh.onPeer((peer) => void this.#tell(peer))
  }

  /** Where a manager has lately seen the two machines of that node; undefined: none has. */
  placesOf(nodeId: string): readonly string[] | undefined {
    const { places, atMs = 0 } = this.#heard.get(nodeId) ?? {}
    return this.#components.clock.monotonicMs() - atMs > TWINS_NAMED_MS ? undefined : places
  }

  /** Never rejects. */
  async #tell({ nodeId, twins }: PeerState): Promise<void> {
    const { mesh, clock } = this.#components
    if (twins === undefined || !this.#isManager(mesh.self.nodeId)) return
    const nowMs = clock.monotonicMs()
    if (nowMs - (this.#toldMs.get(nodeId) ?? -REPEAT_MS) < REPEAT_MS) return
    this.#toldMs.set(nodeId, nowMs)
    const tell = (peer: PeerState) => mesh.request(peer.nodeId, METHOD, [nodeId, ...twins])
    await Promise.allSettled(mesh.peers().map(tell))
  }

  #onNotice(body: unknown, from: string): void {
    if (!this.#isManager(from)) {
      throw new SwarmError('PERMISSION_DENIED', `notice of node ${from}: not a manager`)
    }
    const row = new Row(body)
    const atMs = this.#components.clock.monotonicMs()
    this.#heard.set(row.text(), { places: [row.text(), row.text()], atMs })
  }

  #isManager(nodeId: string): boolean {
    return this.#components.store.get('nodes', nodeId)?.spec.Role === 'manager'
  }
}
