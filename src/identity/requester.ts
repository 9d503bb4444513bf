/** Who asked a node for a change, as the swarm notes it beside the change. */
export interface Asker {
  /** `ann`; empty when the node could not know. */
  readonly user: string
  /** `service update`, or a route of the API: `POST /services/create`. */
  readonly command: string
}
