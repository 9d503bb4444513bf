/**
 * Which formats of the log (`store/format.ts`) the members read, as each says when a link to it is
 * made. A node that cannot read the swarm's format is *behind*: it takes no part until it is
 * upgraded, and counts as out of reach meanwhile.
 */
import type { RaftLane } from '../../mesh/mesh.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { FORMAT_NEWEST, formatOf, releaseOf } from '../../store/format.ts'
import type { StoreView } from '../../store/view.ts'

interface Components {
  readonly mesh: Pick<Mesh, 'peers'> & { readonly raft: Pick<RaftLane, 'formatOf'> }
  readonly store: StoreView
}

/** What one node knows of the others. */
export class MemberFormats {
  readonly #components: Components
  readonly #self: string

  constructor(components: Components, self: string) {
    this.#components = components
    this.#self = self
  }

  /** The newest format that a member reads; undefined: there is no link to it now. */
  linked(nodeId: string): number | undefined {
    return this.#components.mesh.raft.formatOf(nodeId)
  }

  /** Whether a member is up and reads `format`, so that it can help to commit what has it. */
  canCommit(nodeId: string, format: number): boolean {
    return nodeId === this.#self || (this.linked(nodeId) ?? 0) >= format
  }

  /** Whether a member can be reached, but cannot read the log. */
  isBehind(nodeId: string): boolean {
    const format = this.linked(nodeId)
    return format !== undefined && format < formatOf(this.#components.store)
  }

  /** Why a member is behind, for people; undefined: it is not. */
  reasonOf(nodeId: string): string | undefined {
    if (!this.isBehind(nodeId)) return undefined
    const needed = releaseOf(formatOf(this.#components.store))
    return `runs an older release; it takes part again with Skein ${needed} or later`
  }

  /**
   * The nodes that do not read `format`, or may not, each with the reason, for people. What a node
   * said counts while it is away, too.
   */
  lacking(format: number): readonly string[] {
    const { mesh, store } = this.#components
    const said = new Map(mesh.peers().map((peer) => [peer.nodeId, peer.format]))
    said.set(this.#self, FORMAT_NEWEST)
    const lacking = store.list('nodes').flatMap(({ id, description }) => {
      const newest = said.get(id)
      if (newest !== undefined && newest >= format) return []
      const { hostname, engineVersion } = description
      return `${hostname} (${newest === undefined ? 'is away' : `runs Skein ${engineVersion}`})`
    })
    return lacking.toSorted()
  }
}
