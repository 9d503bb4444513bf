/** The types of audit events, which record changes that users request. `audit.ts` builds them. */
import type { Requester } from '../../identity/requester.ts'
import {
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  text,
  textUpTo,
  type Rule,
} from '../transactions/shape.ts'
import type { TableName } from '../tables.ts'
import { scalingDecision, type ScalingDecision } from './scaling-decision.ts'
import { violationReport, type ViolationReport } from './violation-report.ts'
import type { Override } from './override-report.ts'

/**
 * Number of events that are kept before the oldest is dropped. Together they take up about 300 KB
 * on each node.
 * @limit logs Changes in the audit log. The oldest are dropped.
 */
export const AUDIT_EVENTS_MAX = 1_000

/** @limit logs Autoscaling decisions in the audit log. They displace no other events. */
export const SCALING_EVENTS_MAX = 200

/** @limit logs Policy refusals in the audit log. They displace no other events. */
export const REFUSAL_EVENTS_MAX = 500
/** @limit logs Policy warnings in the audit log. They displace no other events. */
export const WARNING_EVENTS_MAX = 200

/**
 * Number of task commands that are kept in addition, because workers report them.
 * @limit logs `skein task` and `skein debug` commands in the audit log.
 */
export const OVERRIDE_EVENTS_MAX = 200

/** Maximum length of a user name or command, in characters. */
export const ORIGIN_CHARACTERS_MAX = 120

/** Who requested a transaction, and on which node. */
export interface Origin extends Requester {
  /** The node that received the request. The leader checks it against the sender. */
  readonly nodeId: string
}

/** The change to one object. */
export interface AuditedChange {
  readonly table: TableName
  readonly id: string
  /** The name that users know the object by, or '' if it has none. */
  readonly name: string
  /** `use` means that a user accessed a task's container. */
  readonly action: 'create' | 'update' | 'remove' | 'use' | Override
  /** For an update, the names of the changed fields, such as `Image`. */
  readonly members: readonly string[]
}

/** One transaction that a user or the autoscaler requested, or one violation of the policy. */
export interface AuditEvent extends Origin {
  readonly index: number
  /** RFC 3339 time from the clock of the node that received the request. */
  readonly at: string
  /** The node's host name at the time. The node may have been removed since. */
  readonly nodeName: string
  readonly changes: readonly AuditedChange[]
  /** Number of additional changes that are not listed in `changes`. */
  readonly more: number
  /** Present if the autoscaler made the change. Its service is the only entry of `changes`. */
  readonly scaling?: ScalingDecision
  /** Present if a workload violated the policy. `changes` is then empty. */
  readonly violation?: ViolationReport
  /**
   * The index of the preceding event, or 0 for the first one. It shows a reader whether events have
   * been dropped in between. Requires the `auditLinks` feature.
   */
  readonly previous?: number
}

const shortText = textUpTo(ORIGIN_CHARACTERS_MAX)

const requesterShape: Rule = fields({ user: shortText, command: shortText })

/** The minimum shape of an {@link Origin}. */
export const origin: Rule = fields({ user: shortText, nodeId: identifier, command: shortText })

/**
 * Parses the requester in a node's message. Returns undefined if it is malformed or missing. Older
 * nodes do not send it.
 */
export function parseRequester(body: unknown): Requester | undefined {
  if (requesterShape(body) !== undefined) return undefined
  const { user, command } = body as Requester
  return { user, command }
}

/** The minimum shape of an {@link AuditEvent}. */
export const auditEventShape: Rule = fields({
  index: natural,
  at: text,
  user: text,
  nodeId: text,
  nodeName: text,
  command: text,
  changes: listOf(
    fields({ table: text, id: text, name: text, action: text, members: listOf(text) }),
  ),
  more: natural,
  scaling: maybe(scalingDecision),
  violation: maybe(violationReport),
  previous: maybe(natural),
})
