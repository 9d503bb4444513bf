/** Problems as the checks find them: one for each slot, with the nodes that could be the cause. */
import { at } from '../../base/assert.ts'
import { identityOf, type Problem } from './problem.ts'

export interface TracedProblem extends Problem {
  /** If all these nodes are lost, that explains the problem, and an offline site may include it. */
  readonly dependsOn?: readonly string[]
}

/** A subject has each kind of problem only once, so this keeps the first and counts the others. */
export function mergeProblems(problems: readonly TracedProblem[]): Problem[] {
  return [...Map.groupBy(problems, identityOf).values()].map((group) => {
    const { dependsOn: _dependsOn, ...first } = at(group, 0)
    if (group.length === 1) return first
    const { Site, AlertDelaySeconds, ...common } = first
    return {
      ...(group.every(
        (other) => other.Site === Site && other.AlertDelaySeconds === AlertDelaySeconds,
      )
        ? first
        : common),
      Reason: `${first.Reason} (and ${group.length - 1} more)`,
    }
  })
}
