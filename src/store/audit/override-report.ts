/** A node's report that an operator has held, released, taken over or debugged one of its tasks. */
import type { Requester } from '../../identity/requester.ts'
import { fields, oneOf, textUpTo, type Rule } from '../transactions/shape.ts'

export const OVERRIDES = ['hold', 'release', 'take-over', 'debug'] as const

export type Override = (typeof OVERRIDES)[number]

export interface OverrideReport extends Requester {
  /** RFC 3339 time of the command, which may be long before the report. */
  readonly at: string
  readonly override: Override
  /** The store may never have had this task, so the report also names it. */
  readonly taskId: string
  readonly name: string
  readonly acceptsStale: boolean
}

const shortText = textUpTo(200)

export const overrideReport: Rule = fields({
  at: shortText,
  user: shortText,
  command: shortText,
  override: oneOf(OVERRIDES),
  taskId: shortText,
  name: shortText,
})
