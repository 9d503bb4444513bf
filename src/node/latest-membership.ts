import type { SwarmMember } from '../cluster/member.ts'
import type { SwarmSettings } from '../runtime/choose-executor.ts'
import type { StoreView } from '../store/view.ts'

/**
 * The most recent swarm membership of this node. The executor, the kernel state and the node-local
 * networks outlive any one membership, so they look up the current membership here each time they
 * need it.
 */
export class LatestMembership implements SwarmSettings {
  #member: SwarmMember | undefined
  #abandonedNodeId = ''

  /** Called when the node creates, joins or resumes a membership. */
  onAttach(member: SwarmMember): void {
    this.#member = member
  }

  /**
   * Called when the node abandons a membership that it could not resume. The resources that the
   * membership left behind are marked with `nodeId`.
   */
  onAbandon(nodeId: string): void {
    this.#abandonedNodeId = nodeId
  }

  get store(): StoreView | undefined {
    return this.#member?.store
  }

  /**
   * Returns the node ID, or an empty string if the node has not been in a swarm since the daemon
   * started.
   */
  nodeId(): string {
    return this.#member?.nodeId ?? this.#abandonedNodeId
  }

  /** The address pools from which container subnets are allocated. */
  readonly addressPools = (): readonly string[] => this.store?.cluster()?.addressPools ?? []
}
