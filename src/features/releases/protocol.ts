/**
 * The mesh requests with which a manager upgrades a node. Every later release must be able to send
 * them to this one, so a field may be added but never removed or redefined. Unknown fields are
 * ignored. Each request is answered with the node's status.
 */
import * as z from 'zod'
import { printableLine } from '../../base/printable.ts'
import { truncate } from '../../base/wording.ts'
import { isVersion } from '../../formats/semver.ts'
import { isDigest, type Digest } from '../../image/oci/digest.ts'
import { bodyDecoder } from '../../image/peers/peer-body.ts'

const TEXT_CHARACTERS_MAX = 1_000
export const STORED_DIGESTS_MAX = 32

const version = z.custom<string>(isVersion)
const digest = z.custom<Digest>(isDigest)
const word = z.string().regex(/^[\w.-]{1,64}$/)
const attemptId = z.string().regex(/^[ -~]{1,128}$/)
/** A worker's text ends up in the store and on terminals. */
const text = z.string().transform((value) => truncate(printableLine(value), TEXT_CHARACTERS_MAX))

const prepareRequest = z.object({
  version,
  /** By architecture. */
  digests: z.record(word, digest),
  /** The swarm's TUF repository, which the node's replica may be too old to have. */
  metadata: z.object({
    roots: z.array(z.string()),
    timestamp: z.string(),
    snapshot: z.string(),
    targets: z.string(),
  }),
})

const switchRequest = prepareRequest.extend({
  attemptId,
  /** How long the new daemon has to confirm its release. */
  timeoutMs: z.int().positive(),
  /** How long it must stay healthy before that. */
  stableMs: z.int().nonnegative().optional(),
})

const status = z.object({
  version,
  architecture: word,
  /** Why the node cannot upgrade itself, and what to do. */
  obstacle: text.optional(),
  trial: z
    .object({
      attemptId,
      version,
      previousVersion: version,
      state: z.enum(['running', 'confirmed', 'rolled-back']),
      reason: text.optional(),
    })
    .optional(),
  /** The release that the node was last asked to prepare. A restart forgets it. */
  fetch: z
    .object({
      version,
      digest,
      /** A `failed` fetch has stopped, and a `fetching` one retries after an error. */
      state: z.enum(['fetching', 'ready', 'failed']),
      fraction: z.number().min(0).max(1),
      error: text.optional(),
    })
    .optional(),
  /** The executables that the node can serve. Empty until it has had to look. */
  stored: z.array(digest).max(STORED_DIGESTS_MAX).default([]),
})

export type PrepareRequest = z.infer<typeof prepareRequest>
export type SwitchRequest = z.infer<typeof switchRequest>
export type NodeStatus = z.infer<typeof status>
export type FetchStatus = NonNullable<NodeStatus['fetch']>

/** @throws INVALID_ARGUMENT */
export const decodeReleaseBody = bodyDecoder({ prepareRequest, switchRequest, status })
