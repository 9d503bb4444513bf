/** An image, with the services that use it and the nodes that have it. */
export interface CatalogueImage {
  /** Empty for a service's image that has not been resolved to a digest. */
  readonly Digest: string
  readonly Tags: readonly string[]
  /** Known only if this node has the image. */
  readonly SizeBytes?: number
  readonly Services: readonly { readonly ID: string; readonly Name: string }[]
  readonly Copies: readonly {
    readonly NodeID: string
    readonly Hostname: string
    readonly NodeState: string
    /** `wanted` means that the node is fetching the image, and `full` that its disk is full. */
    readonly State: 'wanted' | 'present' | 'full'
    readonly Message: string
  }[]
}
