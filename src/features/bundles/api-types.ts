/** The routes of bundles, of the packs that hold their images, and of channels. */
import * as z from 'zod'
import type { ChannelOutcome } from '../../store/tables/channels.ts'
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

/** A field that is left out keeps its value, if the stack already follows a channel. */
export const followBody = z.object({
  /** An HTTP or HTTPS URL, or an absolute path on a manager. */
  Source: z.string().max(2_048),
  /** The name of the stack. By default, it is read from the channel. */
  Name: z
    .string()
    .regex(/^[A-Za-z0-9][\w.-]{0,62}$/, 'must be the name of a stack')
    .optional(),
  /** A cron expression. */
  Schedule: z.string().max(500).optional(),
  Timezone: z.string().max(100).optional(),
  /** The size of the largest bundle to download, in bytes. */
  MaxSize: z.int().positive().optional(),
  /** How long an outage or an update may last, in nanoseconds. Zero means no limit. */
  AlertAfter: z.number().nonnegative().optional(),
  /** How long an update may make no progress, in nanoseconds. Zero means no limit. */
  Timeout: z.number().nonnegative().optional(),
  Prune: z.boolean().optional(),
  SkipRelease: z.boolean().optional(),
  Variables: z.record(z.string(), z.string()).optional(),
  /** Whether `Variables` is an env file, which replaces all stored variables. */
  ReplaceVariables: z.boolean().optional(),
  /** The contents of the stack's secrets, in Base64. */
  Secrets: z.record(z.string(), z.base64().min(1)).optional(),
  /** The value of the `Authorization` header. */
  Authorization: z
    .string()
    .max(8_192)
    .regex(/^(?:Basic|Bearer) [!-~]+$/, 'must be Basic or Bearer')
    .optional(),
  /** CA certificates in PEM format. */
  CA: z.string().optional(),
  /** The content of a root.json that the operator trusts. */
  Root: z.string().optional(),
  /** Whether the first check leaves the update to the next scheduled time. */
  DownloadOnly: z.boolean().optional(),
})

export type FollowRequest = z.input<typeof followBody>

export interface ChannelRequestJson {
  readonly Name: string
  /** The last requested check has ended once the channel's `Answered` reaches this number. */
  readonly Request: number
}

export interface ChannelJson {
  /** The name of the stack. */
  readonly Name: string
  readonly Source: string
  readonly Schedule: string
  readonly Timezone: string
  /** In bytes. */
  readonly MaxSize: number
  /** In nanoseconds, like `Timeout`. */
  readonly AlertAfter: number
  readonly Timeout: number
  readonly Prune: boolean
  readonly SkipRelease: boolean
  readonly Paused: boolean
  readonly VariableNames: readonly string[]
  readonly SecretNames: readonly string[]
  readonly HasCredentials: boolean
  readonly State:
    | 'following'
    | 'updating'
    | 'rolling back'
    | 'paused'
    | 'unreachable'
    | 'failed'
    | 'refused'
    | 'postponed'
  /** The version that is applied, or is being applied. */
  readonly Version: number | null
  readonly Answered: number
  readonly NextCheck: string | null
  readonly UnreachableSince: string | null
  readonly LastResult: {
    readonly At: string
    readonly Outcome: ChannelOutcome
    readonly Version: number
    readonly Message: string
  } | null
  /** Only the current leader knows this, `Progress` and `Warnings`. */
  readonly LastCheck: { readonly At: string; readonly OK: boolean; readonly Message: string } | null
  readonly Progress: {
    readonly Status: string
    /** In bytes, like `Total`. Both are 0 for a step without a size. */
    readonly Done: number
    readonly Total: number
    readonly AwaitsPromotion: boolean
  } | null
  readonly Warnings: readonly string[]
}

interface CheckQuery {
  /** Set to `1` to leave the update to the next scheduled time. */
  readonly downloadOnly?: string
}

interface PackQuery {
  /** The size of the pack's frames, as a whole number of bytes. */
  readonly frameBytes: string
  /** Describes the bundle that the pack builds on, for error messages. */
  readonly base?: string
  /** `channel` marks the images as replaceable, so that they expire once nothing needs them. */
  readonly source?: string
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
    /** List the channels that the swarm follows. */
    'GET /skein/channels': { access: 'read'; response: readonly ChannelJson[] }
    /** Follow a channel or change its settings, and request a check. */
    'POST /skein/channels': {
      access: 'change'
      request: z.input<typeof followBody>
      response: ChannelRequestJson
    }
    /** Request a check of a stack's channel. */
    'POST /skein/channels/{name}/check': {
      access: 'change'
      query: CheckQuery
      response: ChannelRequestJson
    }
    /** Request a check that applies the newest version again, even if it has failed. */
    'POST /skein/channels/{name}/retry': {
      access: 'change'
      query: CheckQuery
      response: ChannelRequestJson
    }
    /** Stop checking a channel. */
    'POST /skein/channels/{name}/pause': { access: 'change'; response: ChannelRequestJson }
    /** Check a channel on its schedule again. */
    'POST /skein/channels/{name}/resume': { access: 'change'; response: ChannelRequestJson }
    /** Stop following a channel. */
    'DELETE /skein/channels/{name}': {
      access: 'change'
      query: {
        /** Set to `1` to abandon an update in progress. */
        force?: string
      }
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
