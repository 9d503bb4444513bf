/** The states of this node's swarm membership. `swarm.ts` implements the transitions. */
import type { SwarmError } from '../base/errors.ts'
import type { NodeAddresses } from './discovery/advertise.ts'
import type { SwarmMember } from './member.ts'

/** The services that `daemon/` runs on a member, such as the agent and the network. */
export interface AttachedServices {
  /** `purge` is set when the node leaves: tasks are stopped and their data is removed. */
  stop(options: { readonly purge: boolean }): Promise<void>
}

export interface ActiveMember<A extends AttachedServices> {
  readonly member: SwarmMember
  readonly attachment: A
  readonly addresses: NodeAddresses
}

/** The state of a node that is a member but is not participating. */
export interface Outage<A extends AttachedServices> {
  readonly nodeId: string
  readonly failure: SwarmError
  /**
   * The failed member and its services. They keep running, cut off from the swarm, until they are
   * replaced.
   */
  readonly stalled: ActiveMember<A> | undefined
}

export type State<A extends AttachedServices> =
  /** `reason` is set if the swarm removed this node. */
  | { readonly type: 'inactive'; readonly reason?: string | undefined }
  | { readonly type: 'pending' }
  | ({ readonly type: 'active' } & ActiveMember<A>)
  | ({ readonly type: 'error' } & Outage<A>)
