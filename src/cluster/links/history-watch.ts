/**
 * Detects members that are connected but do not share this node's Raft history, so that neither
 * side is shown as healthy. This happens when a new cluster was forced on two managers, or on a
 * manager that the others had demoted (`force-new-cluster.ts`). No node follows a leader that it
 * does not know to be a manager, so an operator must choose which cluster to keep.
 */
import type { Clock } from '../../base/clock.ts'
import { historyOf, type Message } from '../../raft/index.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'

/** How long the notice is shown after the last heartbeat from a rejected leader. */
const NOTICE_DURATION_MS = 10_000

interface Components {
  readonly store: StoreView
  readonly formats: Pick<MemberFormats, 'linked'>
  readonly clock: Clock
  /** Returns this node's current Raft term. */
  readonly term: () => number
}

/**
 * Tracks which members share this node's history. `AuthorityGate` reports the Raft messages to it.
 */
export class HistoryWatch {
  readonly #components: Components
  /**
   * Whether each member's last response was usable (its term was not above this node's), by node
   * ID.
   */
  readonly #isFollowing = new Map<string, boolean>()
  /**
   * The leader of another forced cluster, and the monotonic time at which this node last rejected
   * its heartbeat.
   */
  #rivalLeader: { readonly nodeId: string; readonly atMs: number } | undefined

  constructor(components: Components) {
    this.#components = components
  }

  /** Called for each response from a follower, after Raft has had the chance to adopt its term. */
  onResponse(nodeId: string, { term }: Message): void {
    this.#isFollowing.set(nodeId, term <= this.#components.term())
  }

  /** Called for each message that was rejected because its sender is not a manager. */
  onRejected(nodeId: string, { type, term }: Message): void {
    const history = historyOf(term)
    if (type !== 'heartbeat' || history === 0 || history === this.#history) return
    this.#rivalLeader = { nodeId, atMs: this.#components.clock.monotonicMs() }
  }

  /**
   * Whether a member accepts this node as leader. In a forced cluster, this is false until the
   * member has responded.
   */
  follows(nodeId: string): boolean {
    return this.#isFollowing.get(nodeId) ?? this.#history === 0
  }

  /**
   * Explains why a connected member is shown as down. Returns undefined if the member follows this
   * leader or is not connected.
   */
  reasonOf(nodeId: string): string | undefined {
    if (this.follows(nodeId) || this.#components.formats.linked(nodeId) === undefined)
      return undefined
    return (
      "is connected but does not accept this swarm's leader, probably because a cluster was " +
      'forced elsewhere; run `skein swarm leave --force` on it and join it again'
    )
  }

  /** A notice for the operator while this node rejects the leader of another forced cluster. */
  get notice(): string | undefined {
    const { store, clock } = this.#components
    const rival = this.#rivalLeader
    if (rival === undefined || clock.monotonicMs() - rival.atMs > NOTICE_DURATION_MS)
      return undefined
    const name = store.get('nodes', rival.nodeId)?.description.hostname ?? rival.nodeId
    return (
      `${name} leads a separately forced cluster. This node does not follow it, because ${name} ` +
      'is not a manager here. Choose one cluster, then run `skein swarm leave --force` on the ' +
      'nodes of the other and join them again'
    )
  }

  get #history(): number {
    return historyOf(this.#components.term())
  }
}
