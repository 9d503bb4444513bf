/**
 * Saves a run for replay as JSON lines. The first line holds the plan and the reason for keeping
 * the run, and each further line holds one action.
 */
import { RaftError } from '../../base/errors.ts'
import type { Plan } from './plan.ts'
import type { Script } from './simulation.ts'
import type { Failure } from './checks/verdict.ts'
import type { Action } from './scenarios/actions.ts'

interface Header {
  readonly seed: number
  /** Describes the bug that this run exposed. */
  readonly reason: string
  readonly plan: Plan
}

/** Serialises a script as a trace file. */
export function writeTrace({ seed, plan, actions }: Script, reason: string): string {
  const header: Header = { seed, reason, plan }
  return `${[header, ...actions].map((line) => JSON.stringify(line)).join('\n')}\n`
}

/** Parses a trace file. @throws INVALID_ARGUMENT */
export function readTrace(text: string): Script & { readonly reason: string } {
  const [header, ...lines] = text.trimEnd().split('\n')
  if (header === undefined || header === '') {
    throw new RaftError('INVALID_ARGUMENT', 'the trace file is empty')
  }
  const { seed, reason, plan } = JSON.parse(header) as Header
  return { seed, reason, plan, actions: lines.map((line) => JSON.parse(line) as Action) }
}

/** Formats a failure, for use as the reason in a trace file. */
export function describeFailure({ invariant, detail, atMs }: Failure): string {
  return `${invariant} at ${Math.round(atMs)} ms: ${detail}`
}
