import type { SwarmMember } from '../../cluster/member.ts'
import type { SwarmSettings } from '../../runtime/choose-executor.ts'
import type { StoreView } from '../../store/view.ts'

/**
 * The most recent swarm membership of this node. The executor, the kernel and the node-local
 * networks outlive any one membership, so they look it up here each time they need it.
 */
export class LatestMembership implements SwarmSettings {
  #member: SwarmMember | undefined
  #abandonedNodeId = ''

  /** Called when the node creates, joins or resumes a membership. */
  onAttach(member: SwarmMember): void {
    this.#member = member
  }

  /**
   * Called when the node abandons a membership it could not resume. Its leftovers carry this ID.
   */
  onAbandon(nodeId: string): void {
    this.#abandonedNodeId = nodeId
  }

  get store(): StoreView | undefined {
    return this.#member?.store
  }

  /** Empty if the node has not been in a swarm since the daemon started. */
  nodeId(): string {
    return this.#member?.nodeId ?? this.#abandonedNodeId
  }

  /** The address pools from which container subnets are allocated. */
  readonly addressPools = (): readonly string[] => this.store?.cluster()?.addressPools ?? []
}
