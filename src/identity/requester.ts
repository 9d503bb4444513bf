/** The user who requested a change, as recorded in the audit log. */
export interface Requester {
  /** The user name, or an empty string if the node could not determine it. */
  readonly user: string
  /** A command such as `service update`, or an API route such as `POST /services/create`. */
  readonly command: string
}
