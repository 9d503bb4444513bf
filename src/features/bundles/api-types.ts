/** The routes of bundles, and of the packs that hold their images. */
import type { PackPlan, PreparedImage } from '../../image/packs/interfaces.ts'
import type { RepositoryJson } from '../../trust/tuf/repository-json.ts'

export interface BundleOfferJson {
  /** The text of the bundle's manifest, exactly as it was signed. */
  readonly Manifest: string
  readonly Repository: RepositoryJson
  /** The content of a root.json that the operator trusts. */
  readonly Root?: string | undefined
  /** Whether to accept a bundle that is older than the applied one. */
  readonly AllowOlder?: boolean
  /** Whether to record the bundle as incomplete, until it is sent again without this option. */
  readonly Incomplete?: boolean
}

export interface AppliedBundleJson {
  readonly Name: string
  readonly Version: number
  readonly Digest: string
  readonly AppliedAt: string
  /** Set if the deployment of its stack is in progress, has failed or was interrupted. */
  readonly Incomplete?: boolean | undefined
}

export interface BundleCheckJson {
  /** The bundle that had been applied under this name. */
  readonly Applied: AppliedBundleJson | null
  /** The version of the swarm's trust repository before and after. It is 0 if there is none. */
  readonly TrustVersions: readonly [number, number]
  /** The repository that vouches for the bundle. */
  readonly Repository: RepositoryJson
  readonly Warnings: readonly string[]
}

interface PackQuery {
  /** The size of the pack's frames, as a whole number of bytes. */
  readonly frameBytes: string
  /** Describes the bundle that the pack builds on, for error messages. */
  readonly base?: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List the bundle that was last applied under each name. */
    'GET /skein/bundles': { access: 'read'; response: readonly AppliedBundleJson[] }
    /** Verify a bundle's manifest and record it as applied. */
    'POST /skein/bundles': { access: 'change'; request: BundleOfferJson; response: BundleCheckJson }
    /** Verify a bundle's manifest without recording it. */
    'POST /skein/bundles/check': {
      access: 'change'
      request: BundleOfferJson
      response: BundleCheckJson
    }
    /** Fetch the platforms of an image, such as `linux/amd64`, for a pack. */
    'POST /skein/packs/prepare': {
      access: 'change'
      query: { image: string; platform?: readonly string[] }
      response: PreparedImage
    }
    /** Export prepared images as a pack. */
    'POST /skein/packs/export': {
      access: 'change'
      consumes: 'application/octet-stream'
      produces: 'application/octet-stream'
    }
    /** Read a pack's catalogue, and list the chunks that this node needs. */
    'POST /skein/packs/check': {
      access: 'change'
      query: PackQuery
      consumes: 'application/octet-stream'
      response: PackPlan
    }
    /** Import the images of a pack. */
    'POST /skein/packs/import': {
      access: 'change'
      query: PackQuery
      consumes: 'application/octet-stream'
      response: { readonly warnings: readonly string[] }
    }
  }
}
