/** The sensitive data that a revoked node had access to. */
export interface NodeRevocation {
  readonly name: string
  readonly wasManager: boolean
  /**
   * True if only the join tokens were replaced and the keys were kept, because the swarm lacks the
   * `managerKeys` feature.
   */
  readonly keepsKeys?: boolean
  /** Names of the secrets that the node could read. */
  readonly secrets: readonly string[]
  /** Names of the webhooks whose URLs the node could read. */
  readonly webhooks?: readonly string[]
  /** Names of the channels whose variables and credentials the node could read. */
  readonly channels?: readonly string[]
  /** Whether the SPIFFE authority has been rotated yet. Absent if the swarm has none. */
  readonly identities?: 'rotated' | 'pending'
  /** What else the node may have read, where the swarm cannot be sure. */
  readonly warnings?: readonly string[]
  /** The services whose sensitive settings the node could read. */
  readonly services: readonly {
    readonly name: string
    readonly variables: readonly string[]
    /** Registries for which the service has credentials. */
    readonly registries: readonly string[]
    /** Volumes whose options include a password. */
    readonly volumes: readonly string[]
  }[]
}
