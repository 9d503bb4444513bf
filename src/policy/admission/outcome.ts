/** Turns violations into a refusal or into warnings. */
import { SwarmError } from '../../base/errors.ts'
import type { Violation, Workload } from '../workload.ts'

export function isRefused(violations: readonly Violation[]): boolean {
  return violations.some(({ mode }) => mode === 'enforce')
}

export function isSameViolation(a: Violation, b: Violation): boolean {
  return a.rule === b.rule && a.field === b.field && a.reason === b.reason
}

/** Joins the lists, without repeating the violations that the first one already has. */
export function mergeViolations([first = [], ...others]: readonly Violation[][]): Violation[] {
  const isNew = (violation: Violation): boolean =>
    !first.some((old) => isSameViolation(old, violation))
  return [...first, ...others.flat().filter(isNew)]
}

/**
 * Returns a warning for each violation, unless one of them is enforced.
 * @throws PERMISSION_DENIED
 */
export function enforce(workload: Workload, violations: readonly Violation[]): string[] {
  if (isRefused(violations)) throw refusal(workload, violations)
  return warningsFor(workload, violations)
}

export function warningsFor(workload: Workload, violations: readonly Violation[]): string[] {
  return describe(violations).map((text) => `${subjectOf(workload)} violates policy ${text}`)
}

export function refusal(workload: Workload, violations: readonly Violation[]): SwarmError {
  const lines = describe(violations.filter(({ mode }) => mode === 'enforce'))
  const list = lines.length === 1 ? ` ${lines.join('')}` : [':', ...lines].join('\n  ')
  return new SwarmError('PERMISSION_DENIED', `${subjectOf(workload)} is refused by policy${list}`)
}

function subjectOf({ kind, name }: Workload): string {
  return name === '' ? `the ${kind}` : `${kind} "${name}"`
}

function describe(violations: readonly Violation[]): string[] {
  const lines = violations.map(({ rule, field, reason }) => `rule "${rule}": ${field}: ${reason}`)
  return [...new Set(lines)]
}
