/** The part of an explanation that describes a service's autoscaling. */
import type { AutoscalingStatus } from './interfaces.ts'
import { measurementIntervalMs } from './interval.ts'
import { autoscaleProblem, baselineOf } from '../../control/commands/autoscale-rules.ts'
import { autoscalePolicyOf } from '../../control/state/autoscaled-count.ts'
import { requiredRelease } from '../../store/features.ts'
import type { AutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import {
  loadJson,
  scalingJson,
  type AutoscalingJson,
  type ScalingPolicyJson,
} from '../../api/services/scaling-json.ts'

/** Number of decisions that an explanation lists. The audit log has more. */
const DECISIONS_MAX = 10

const NOT_UPGRADED = `every node needs Skein ${requiredRelease('autoscaling')} or later`
const NO_STATUS = 'the leader has not measured the service yet, or cannot be reached'

export async function explainAutoscaling(
  store: StoreView,
  service: Service,
  fetchStatus: () => Promise<AutoscalingStatus | undefined>,
): Promise<AutoscalingJson> {
  const Decisions = recentDecisions(store, service.id)
  const policy = autoscalePolicyOf(store, service.spec)
  const problem = autoscaleProblem(service.spec)
  if (policy === undefined || problem !== undefined) {
    return { Reason: problem ?? NOT_UPGRADED, Decisions }
  }
  const Policy = policyJson(store, service, policy)
  const status = await fetchStatus()
  const explanation = { Policy, Reason: status?.reason ?? NO_STATUS, Decisions }
  if (status === undefined || status.measured === 0) return explanation
  const Measurement = {
    AgeSeconds: Math.round(status.ageMs / 1_000),
    Replicas: status.measured,
    Loads: status.loads.map(loadJson),
  }
  return { ...explanation, Measurement }
}

function recentDecisions(store: StoreView, serviceId: string): AutoscalingJson['Decisions'] {
  const decisions = store.audit().flatMap(({ at, changes, scaling }) => {
    const isOwn = scaling !== undefined && changes[0]?.id === serviceId
    return isOwn ? [{ Time: at, ...scalingJson(scaling) }] : []
  })
  return decisions.slice(-DECISIONS_MAX)
}

function policyJson(
  store: StoreView,
  { id, spec }: Service,
  policy: AutoscalePolicy,
): ScalingPolicyJson {
  return {
    Min: policy.min,
    Max: policy.max,
    Targets: policy.targets.map(({ resource, percent }) => {
      const { kind, amount } = baselineOf(spec, resource)
      return { Resource: resource, Percent: percent, RelativeTo: kind, Amount: amount }
    }),
    IntervalSeconds: measurementIntervalMs(store, id, policy) / 1_000,
    WarmupSeconds: policy.warmupMs / 1_000,
    DownDelaySeconds: policy.downDelayMs / 1_000,
  }
}
