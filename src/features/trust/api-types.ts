/** The routes of `/skein/trust`. */
import type { RepositoryJson } from '../../trust/tuf/repository-json.ts'

export interface TrustJson {
  /** Null if the swarm has no repository. */
  readonly Repository: RepositoryJson | null
}

interface TrustUpdateJson extends RepositoryJson {
  /** The version that the signer started from, or 0 if the swarm had no repository. */
  readonly BaseVersion?: number
}

export interface ResolvedJson {
  readonly Digest: string
  /** The registry that resolved a short name. */
  readonly Source?: string | undefined
  /** Set if only a worker, or this node's cache of other nodes' images, has the name. */
  readonly Unconfirmed: boolean
}

export interface VerificationJson {
  readonly Image: string
  readonly Digest: string
  readonly Verified: boolean
  /** The signer if the image is verified, and otherwise the reason why not. */
  readonly Detail: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Show the swarm's TUF repository. */
    'GET /skein/trust': { access: 'read'; response: TrustJson }
    /** Publish a new version of the TUF repository. */
    'POST /skein/trust': { access: 'change'; request: TrustUpdateJson }
    /** Remove the TUF repository. */
    'DELETE /skein/trust': { access: 'change' }
    /** Resolve an image name to the digest to sign. */
    'GET /skein/trust/resolve': { access: 'read'; query: { image: string }; response: ResolvedJson }
    /** Verify the signature of an image. */
    'GET /skein/trust/verify': {
      access: 'read'
      query: { image: string }
      response: VerificationJson
    }
  }
}
