/** The types and constructors for the doctor's findings. */
import type { Clock } from '../../base/clock.ts'

/**
 * `fail` means Skein will not work. `warn` means it works, but with limitations or a risk of
 * failing later.
 */
type Level = 'pass' | 'warn' | 'fail'

/** One line of the doctor's report. */
export interface Finding {
  /** Short name of the check, such as `clock` or `disk latency`. */
  readonly check: string
  readonly level: Level
  /** The result, including any measurements. */
  readonly message: string
  /** How to fix the problem. Omitted if the check passed. */
  readonly advice?: string
}

/** A single check. It returns problems as findings, and throws only if it cannot run. */
export interface Check {
  readonly name: string
  run(): Promise<Finding | readonly Finding[]>
}

/** The check of an optional feature. */
export interface FeatureCheck {
  readonly name: string
  /** Among the features' checks, the report lists lower numbers first. */
  readonly order: number
  run(name: string, clock: Clock, dataDirectory: string): Promise<Finding>
}

export function pass(check: string, message: string): Finding {
  return { check, level: 'pass', message }
}

export function warn(check: string, message: string, advice: string): Finding {
  return { check, level: 'warn', message, advice }
}

export function fail(check: string, message: string, advice: string): Finding {
  return { check, level: 'fail', message, advice }
}

export function worstLevel(findings: readonly Finding[]): Level {
  if (findings.some((finding) => finding.level === 'fail')) return 'fail'
  return findings.some((finding) => finding.level === 'warn') ? 'warn' : 'pass'
}

export function formatMebibytes(bytes: number): string {
  return `${Math.round(bytes / 1024 ** 2).toLocaleString('en')} MiB`
}
