/** The routes under `/skein/identity`. */

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Show the trust domain, the roots and the SPIFFE ID of each service. */
    'GET /skein/identity': { access: 'read'; response: IdentityJson }
    /** Return the SPIFFE trust bundle. */
    'GET /skein/identity/bundle': { access: 'read'; response: SpiffeBundleJson }
    /** Set the trust domain or the lifetime of certificates. */
    'POST /skein/identity/update': {
      access: 'change'
      request: {
        TrustDomain?: string | undefined
        /** In nanoseconds. It must be between 10 seconds and 3650 days. */
        Lifetime?: number | undefined
      }
      response: IdentityJson
    }
    /** Replace the root that signs identities. */
    'POST /skein/identity/rotate': {
      access: 'change'
      query: {
        /** Set to `1` to replace all roots within seconds, without waiting for offline nodes. */
        force?: string
      }
      response: IdentityJson
    }
  }
}

export interface IdentityJson {
  readonly TrustDomain: string
  /** The lifetime of new certificates, in nanoseconds. */
  readonly Lifetime: number
  /** Empty until the authority has been created. */
  readonly Roots: readonly {
    readonly ID: string
    readonly State: 'signing' | 'next' | 'retiring'
    /** The SHA-256 hash of the certificate. */
    readonly Fingerprint: string
  }[]
  readonly Rotation: 'none' | 'planned' | 'urgent'
  /** The names of the nodes that a rotation is waiting for. */
  readonly WaitingFor: readonly string[]
  readonly Services: readonly { readonly Name: string; readonly SpiffeID: string }[]
}

/** A JWK set, as defined in §4 of the standard "SPIFFE Trust Domain and Bundle". */
export interface SpiffeBundleJson {
  readonly spiffe_sequence: number
  /** In seconds. */
  readonly spiffe_refresh_hint: number
  readonly keys: readonly {
    readonly use: string
    readonly x5c?: readonly string[]
  }[]
}
