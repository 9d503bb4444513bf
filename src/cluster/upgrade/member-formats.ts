/**
 * Tracks which log formats (`store/format.ts`) the members read. Each member announces its format
 * when a link is established. A node that cannot read the swarm's format is *behind*: it does not
 * participate, and counts as unreachable, until it is upgraded.
 */
import type { RaftLane } from '../../mesh/raft/raft-lane.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { LATEST_FORMAT, formatOf, releaseOf } from '../../store/format.ts'
import type { StoreView } from '../../store/view.ts'

interface Components {
  readonly mesh: Pick<Mesh, 'peers'> & { readonly raft: Pick<RaftLane, 'formatOf'> }
  readonly store: StoreView
}

export class MemberFormats {
  readonly #components: Components
  readonly #self: string

  constructor(components: Components, self: string) {
    this.#components = components
    this.#self = self
  }

  /** Returns the newest format that a member reads, or undefined if there is no link to it. */
  linked(nodeId: string): number | undefined {
    return this.#components.mesh.raft.formatOf(nodeId)
  }

  /** Whether a member is up and reads `format`, so that it can help to commit such entries. */
  canCommit(nodeId: string, format: number): boolean {
    return nodeId === this.#self || (this.linked(nodeId) ?? 0) >= format
  }

  /** Whether a member is reachable but cannot read the log. */
  isBehind(nodeId: string): boolean {
    const format = this.linked(nodeId)
    return format !== undefined && format < formatOf(this.#components.store)
  }

  /** Returns a user-facing reason why a member is behind, or undefined if it is not. */
  reasonOf(nodeId: string): string | undefined {
    if (!this.isBehind(nodeId)) return undefined
    const needed = releaseOf(formatOf(this.#components.store))
    return `runs an older release; upgrade it to Skein ${needed} or later`
  }

  /**
   * Lists the nodes that do not or might not read `format`, each with a user-facing reason. The
   * format that a node last announced still counts while it is offline.
   */
  lacking(format: number): readonly string[] {
    const { mesh, store } = this.#components
    const announced = new Map(mesh.peers().map((peer) => [peer.nodeId, peer.format]))
    announced.set(this.#self, LATEST_FORMAT)
    const lacking = store.list('nodes').flatMap(({ id, description }) => {
      const newest = announced.get(id)
      if (newest !== undefined && newest >= format) return []
      const { hostname, engineVersion } = description
      return `${hostname} (${newest === undefined ? 'is offline' : `runs Skein ${engineVersion}`})`
    })
    return lacking.toSorted()
  }
}
