/** A node's report that a workload violated the policy, as the audit log stores it. */
import { fields, listOf, natural, oneOf, textUpTo, type Rule } from '../transactions/shape.ts'

/** Maximum number of rules in one report. */
export const REPORTED_RULES_MAX = 5

/** Maximum lengths of a report's strings, in characters. */
export const REPORT_NAME_MAX = 120
export const REPORT_REASON_MAX = 240

/** A node may send a burst of 30 reports, and then one every 10 seconds. */
export const REPORT_RATE = { burst: 30, perSecond: 0.1 } as const

export interface ViolationReport {
  /** RFC 3339 time from the node's clock. A node that was cut off reports much later. */
  readonly at: string
  /** Both are empty if the node refused a task, which no user requested directly. */
  readonly user: string
  readonly command: string
  readonly outcome: 'refused' | 'warned'
  readonly kind: 'service' | 'container' | 'build'
  readonly name: string
  readonly rules: readonly {
    readonly rule: string
    readonly field: string
    readonly reason: string
  }[]
  /** The number of occurrences since the last report. `at` is the time of the latest one. */
  readonly count: number
  /** Number of other violations that the node could not keep, because its queue was full. */
  readonly dropped: number
}

/** Readers of the log parse the time, so a worker must not be able to put other text there. */
const TIME =
  /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])T(?:[01]\d|2[0-3])(?::[0-5]\d){2}\.\d{3}Z$/

const time: Rule = (value) =>
  typeof value === 'string' && TIME.test(value) ? undefined : 'is not a time'
const name = textUpTo(REPORT_NAME_MAX)
const rules = listOf(fields({ rule: name, field: name, reason: textUpTo(REPORT_REASON_MAX) }))

/** Workers send these reports, so every field has a limit. */
export const violationReport: Rule = fields({
  at: time,
  user: name,
  command: name,
  outcome: oneOf(['refused', 'warned']),
  kind: oneOf(['service', 'container', 'build']),
  name,
  rules: (value) =>
    Array.isArray(value) && value.length > REPORTED_RULES_MAX ? 'is too long' : rules(value),
  count: natural,
  dropped: natural,
})

/** Copies only the known fields, because the shape accepts others. */
export function knownFields(report: ViolationReport): ViolationReport {
  const { at, user, command, outcome, kind, count, dropped } = report
  const listed = report.rules.map(({ rule, field, reason }) => ({ rule, field, reason }))
  return { at, user, command, outcome, kind, name: report.name, rules: listed, count, dropped }
}
