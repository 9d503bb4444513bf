/** Fields common to all swarm objects. */
export interface ObjectJson {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
  readonly UpdatedAt: string
}
