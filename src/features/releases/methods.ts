/**
 * The mesh requests with which a manager upgrades a node. Every later release must be able to send
 * them to this one, so a field may be added but never removed or redefined. Unknown fields are
 * ignored. A stale replica does not know who has been promoted, so a manager's proof counts too.
 */
import * as z from 'zod'
import { printableLine } from '../../base/printable.ts'
import { truncate } from '../../base/wording.ts'
import { isVersion } from '../../formats/semver.ts'
import { isDigest, type Digest } from '../../image/oci/digest.ts'
import { isRecord } from '../../base/json.ts'
import {
  absentOr,
  ignored,
  meshMethod,
  type RequestOf,
  type ResponseOf,
} from '../../base/mesh-method.ts'
import type { RolloutJson } from './api-types.ts'

const TEXT_CHARACTERS_MAX = 1_000
export const STORED_DIGESTS_MAX = 32

const version = () => z.custom<string>(isVersion)
const digest = () => z.custom<Digest>(isDigest)
const word = () => z.string().regex(/^[\w.-]{1,64}$/)
const attemptId = () => z.string().regex(/^[ -~]{1,128}$/)
/** A worker's text ends up in the store and on terminals. */
const text = () =>
  z.string().transform((value) => truncate(printableLine(value), TEXT_CHARACTERS_MAX))

const prepareRequest = () =>
  z.object({
    version: version(),
    /** By architecture. */
    digests: z.record(word(), digest()),
    /** The swarm's TUF repository, which the node's replica may be too old to have. */
    metadata: z.object({
      roots: z.array(z.string()),
      timestamp: z.string(),
      snapshot: z.string(),
      targets: z.string(),
    }),
  })

const switchRequest = () =>
  prepareRequest().extend({
    attemptId: attemptId(),
    /** How long the new daemon has to confirm its release. */
    timeoutMs: z.int().positive(),
    /** How long it must stay healthy before that. */
    stableMs: z.int().nonnegative().optional(),
  })

const status = () =>
  z.object({
    version: version(),
    architecture: word(),
    /** Why the node cannot upgrade itself, and what to do. */
    obstacle: text().optional(),
    trial: z
      .object({
        attemptId: attemptId(),
        version: version(),
        previousVersion: version(),
        state: z.enum(['running', 'confirmed', 'rolled-back']),
        reason: text().optional(),
      })
      .optional(),
    /** The release that the node was last asked to prepare. A restart forgets it. */
    fetch: z
      .object({
        version: version(),
        digest: digest(),
        /** A `failed` fetch has stopped, and a `fetching` one retries after an error. */
        state: z.enum(['fetching', 'ready', 'failed']),
        fraction: z.number().min(0).max(1),
        error: text().optional(),
      })
      .optional(),
    /** The executables that the node can serve. Empty until it has had to look. */
    stored: z.array(digest()).max(STORED_DIGESTS_MAX).default([]),
  })

export const STATUS_METHOD = meshMethod({
  name: 'release.status',
  callers: 'proven-managers',
  request: ignored,
  response: status,
})

export const PREPARE_METHOD = meshMethod({
  name: 'release.prepare',
  callers: 'proven-managers',
  request: prepareRequest,
  response: status,
})

export const SWITCH_METHOD = meshMethod({
  name: 'release.switch',
  callers: 'proven-managers',
  request: switchRequest,
  response: status,
})

/** With `recheck`, the leader asks the nodes that could not be upgraded again. */
export const PROGRESS_METHOD = meshMethod({
  name: 'rollout.progress',
  callers: 'managers',
  request: () => absentOr(z.object({ recheck: z.boolean().optional() })),
  // The leader may run a newer release, whose fields and phases are passed on to the client.
  response: () =>
    z.custom<RolloutJson>((reply) => isRecord(reply) && Array.isArray(reply['Nodes'])),
})

export type PrepareRequest = RequestOf<typeof PREPARE_METHOD>
export type SwitchRequest = RequestOf<typeof SWITCH_METHOD>
export type ProgressRequest = RequestOf<typeof PROGRESS_METHOD>
export type NodeStatus = ResponseOf<typeof STATUS_METHOD>
export type FetchStatus = NonNullable<NodeStatus['fetch']>
