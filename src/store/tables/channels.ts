/**
 * The channels of bundles that the swarm follows, at most one for each stack. The site's variables
 * and the channel's credentials are sealed like a secret that no task references.
 *
 * The status is written only when a result, a phase or the channel's reachability changes, so an
 * idle check writes nothing. A result and its webhook notices are one transaction.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { byteArray, fields, identifier, listOf, maybe } from '../transactions/shape.ts'
import { natural, oneOf, text, time } from '../transactions/shape.ts'
import type { SealedContent } from './secrets.ts'

export interface ChannelSpec {
  /** The name of the stack. The channel's bundles must have it. */
  readonly Name: string
  /** A URL without credentials, or an absolute path on the managers. */
  readonly Source: string
  readonly Schedule: string
  readonly Timezone: string
  readonly MaxSizeBytes: number
  /** How long an outage or an update may last before that is a problem. Zero means no limit. */
  readonly AlertAfterMs: number
  readonly TimeoutMs: number
  readonly Prune: boolean
  readonly SkipRelease: boolean
  readonly Paused: boolean
}

/**
 * - `failed`: the version is at fault. It was rolled back, and is not tried again.
 * - `refused`: the file is at fault. Nothing was changed.
 * - `postponed`: the site is not ready. The stack has its previous version.
 */
export const CHANNEL_OUTCOMES = ['applied', 'failed', 'refused', 'postponed'] as const

export type ChannelOutcome = (typeof CHANNEL_OUTCOMES)[number]

export interface ChannelResult {
  readonly outcome: ChannelOutcome
  /** For a refusal, the version and the digest are only what the index claims. */
  readonly version: number
  readonly digest: string
  readonly revision: number
  /** A sentence without any of the site's values. */
  readonly message: string
  readonly atMs: number
}

const UPDATE_PHASES = ['deploying', 'converging', 'reverting'] as const

export type UpdatePhase =
  | { readonly phase: 'deploying' }
  | {
      readonly phase: 'converging'
      readonly serviceIds: readonly string[]
      /** Set if the rest of the stack is deployed once these services' canaries are promoted. */
      readonly isPartial: boolean
    }
  | { readonly phase: 'reverting'; readonly isTemporary: boolean; readonly reason: string }

/** An update that has begun to change the stack. Any leader can finish it. */
export type ChannelUpdate = Pick<ChannelResult, 'version' | 'digest' | 'revision'> & {
  readonly hasRelease: boolean
  /** The ID under which its deployment is submitted. Requires the `deployments` feature. */
  readonly deploymentId?: string
} & UpdatePhase

/** Written only when something changes, and never for a check that finds nothing new. */
export interface ChannelStatus {
  /** The serial number of the last request that has been carried out. */
  readonly answered: number
  /** The revision with which the stack was last deployed. */
  readonly revision: number
  /** The digests of the verified bundles that have failed with the current revision. */
  readonly failed: readonly string[]
  readonly update?: ChannelUpdate | undefined
  readonly result?: ChannelResult | undefined
  /** After a setback, the digest of the bundle that stayed applied, or '' if there is none. */
  readonly stuckAt?: string | undefined
  /** The digest of the applied bundle, until the rollout of its release has started. */
  readonly pendingRelease?: string | undefined
  readonly unreachable?: { readonly sinceMs: number; readonly reason: string } | undefined
}

export interface Channel extends StoredObject, SealedContent {
  readonly spec: ChannelSpec
  /** Grows whenever the stack must be deployed again, as after a change of its variables. */
  readonly revision: number
  /** The last check that a user has requested. */
  readonly request: { readonly serial: number; readonly isDownloadOnly: boolean }
  readonly status: ChannelStatus
}

/**
 * The sealed state of a stack before an update that has no deployment record. It has the ID of the
 * channel.
 */
export interface RollbackPoint extends StoredObject, SealedContent {}

const sealed = { id: identifier, keyId: identifier, box: byteArray }
const attempt = { version: natural, digest: text, revision: natural }

export const channels: TableDefinition<Channel, never> = {
  since: requiredFormat('channels'),
  indexes: {},
  shape: fields({
    ...sealed,
    spec: fields({ Name: text, Source: text, Schedule: text, Timezone: text }),
    revision: natural,
    request: fields({ serial: natural }),
    status: fields({
      answered: natural,
      revision: natural,
      failed: listOf(text),
      update: maybe(fields({ ...attempt, phase: oneOf(UPDATE_PHASES) })),
      result: maybe(
        fields({ ...attempt, outcome: oneOf(CHANNEL_OUTCOMES), message: text, atMs: time }),
      ),
      unreachable: maybe(fields({ sinceMs: time, reason: text })),
    }),
  }),
}

export const rollbackPoints: TableDefinition<RollbackPoint, never> = {
  since: requiredFormat('channels'),
  indexes: {},
  shape: fields(sealed),
}

export const CHANNEL_TABLES = ['channels', 'rollbackPoints'] as const

export function channelId(name: string): string {
  return identifierFrom('channel', name)
}
