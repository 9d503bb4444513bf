/** What is noted of changes that users ask for; `audit.ts` makes the notes. */
import type { Requester } from '../../identity/requester.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'
import type { Rule } from '../transactions/shape.ts'
import type { TableName } from '../tables.ts'

/** Notes that are kept; the oldest is forgotten. About 300 KB on each node. */
export const AUDIT_NOTES_MAX = 1_000

/** Longest user or command, in characters. */
export const ORIGIN_CHARACTERS_MAX = 120

/** Who asked for a transaction, and where. */
export interface Origin extends Requester {
  /** The node that was asked; the leader holds it against the sender. */
  readonly nodeId: string
}

/** What became of one object. */
export interface NotedChange {
  readonly table: TableName
  readonly id: string
  /** As users know it; empty: it has none. */
  readonly name: string
  /** `use`: somebody worked in the container of a task. */
  readonly action: 'create' | 'update' | 'remove' | 'use'
  /** Of an update: the members that differ, as `Image`. */
  readonly members: readonly string[]
}

/** One transaction that somebody asked for. */
export interface AuditNote extends Origin {
  readonly index: number
  /** RFC 3339, by the clock of the node that was asked. */
  readonly at: string
  /** The host name that the node had then; it may be gone by now. */
  readonly nodeName: string
  readonly changes: readonly NotedChange[]
  /** Changes beyond those. */
  readonly more: number
}

const short: Rule = (value) =>
  text(value) ?? (String(value).length > ORIGIN_CHARACTERS_MAX ? 'is too long' : undefined)

const asker: Rule = fields({ user: short, command: short })

/** The least shape of an {@link Origin}. */
export const origin: Rule = fields({ user: short, nodeId: identifier, command: short })

/** What a node says of who asked it; undefined for older nodes, and for what is malformed. */
export function askerIn(body: unknown): Requester | undefined {
  if (asker(body) !== undefined) return undefined
  const { user, command } = body as Requester
  return { user, command }
}

/** The least shape of an {@link AuditNote}. */
export const auditNote: Rule = fields({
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
})
