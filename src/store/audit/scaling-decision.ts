/** A change of a service's replica count by the autoscaler, with the numbers that caused it. */
import type { ScaledResource } from '../specs/autoscale-policy.ts'
import { fields, listOf, natural, text, type Rule } from '../transactions/shape.ts'

/** A service's usage of one resource, averaged over its replicas. */
export interface ResourceLoad {
  readonly resource: ScaledResource
  readonly percent: number
  readonly targetPercent: number
}

export interface ScalingDecision {
  readonly from: number
  readonly to: number
  /** Empty if the count was outside the policy's range. */
  readonly loads: readonly ResourceLoad[]
  /** For display only. */
  readonly reason: string
}

const finite: Rule = (value) => (Number.isFinite(value) ? undefined : 'is not a finite number')

/** The minimum shape of a list of {@link ResourceLoad}s. */
const resourceLoads: Rule = listOf(
  fields({ resource: text, percent: finite, targetPercent: finite }),
)

/** The minimum shape of a {@link ScalingDecision}. */
export const scalingDecision: Rule = fields({
  from: natural,
  to: natural,
  loads: resourceLoads,
  reason: text,
})
