/** The canary phase of a service's update, as the API shows it. */
import { CANARY_WAIT_LABEL, canaryConstraint } from '../../store/specs/canary-labels.ts'
import type { CanaryPhase, Service } from '../../store/tables/services.ts'

export interface CanaryJson {
  /**
   * `waiting` means that all canaries are running, `offline` that one is on a node that is down,
   * unreachable or paused, and `unmatched` that no task is on a node that meets the constraint.
   */
  readonly State: CanaryPhase['state']
  readonly Constraint: string
  /** How long the canaries must run. Absent if a user has to promote the update. */
  readonly Wait?: string | undefined
}

export function canaryJson({ canary, spec }: Service): CanaryJson | undefined {
  if (canary === undefined) return undefined
  const Constraint = canaryConstraint(spec.Labels) ?? ''
  return { State: canary.state, Constraint, Wait: spec.Labels?.[CANARY_WAIT_LABEL] }
}
