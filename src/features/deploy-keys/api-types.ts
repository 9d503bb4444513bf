export interface KeyJson {
  readonly ID: string
  readonly Name: string
  readonly Stacks: readonly string[]
  /** The grants, such as `port=443`. */
  readonly Allow: readonly string[]
  readonly CreatedAt: string
}

export interface ChangedKeyJson extends KeyJson {
  readonly Warnings: readonly string[]
}

export interface NewKeyJson extends ChangedKeyJson {
  /** The value for `SKEIN_KEY`. Its secret is not stored, so it cannot be shown again. */
  readonly Key: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List the deploy keys. */
    'GET /skein/keys': { access: 'change'; response: readonly KeyJson[] }
    /**
     * Create a key that can deploy the given stacks. It is also granted the ports and the objects
     * that they use now, but no access to the nodes.
     */
    'POST /skein/keys': {
      access: 'change'
      request: { Name: string; Stacks: readonly string[]; Allow?: readonly string[] }
      response: NewKeyJson
    }
    /** Add grants to a deploy key, or remove some. */
    'POST /skein/keys/{name}': {
      access: 'change'
      request: { Allow?: readonly string[]; Disallow?: readonly string[] }
      response: ChangedKeyJson
    }
    /** Revoke a deploy key. */
    'DELETE /skein/keys/{name}': { access: 'change' }
  }
}
