/** The autoscaler's decisions, as explanations and the audit log show them. */
import type { Baseline } from '../../control/commands/autoscale-rules.ts'
import type { ResourceLoad, ScalingDecision } from '../../store/audit/scaling-decision.ts'
import type { ScaledResource } from '../../store/specs/autoscale-policy.ts'

export interface LoadJson {
  readonly Resource: string
  readonly Percent: number
  readonly TargetPercent: number
}

export interface ScalingJson {
  readonly From: number
  readonly To: number
  readonly Loads: readonly LoadJson[]
  readonly Reason: string
}

export function loadJson({ resource, percent, targetPercent }: ResourceLoad): LoadJson {
  return { Resource: resource, Percent: percent, TargetPercent: targetPercent }
}

export function scalingJson({ from, to, loads, reason }: ScalingDecision): ScalingJson {
  return { From: from, To: to, Loads: loads.map(loadJson), Reason: reason }
}

export interface AutoscalingJson {
  /** Absent if the label has no effect. */
  readonly Policy?: ScalingPolicyJson
  /** Why the service is or is not being scaled. */
  readonly Reason: string
  readonly Measurement?: {
    readonly AgeSeconds: number
    /** The number of replicas over which the loads are averaged. */
    readonly Replicas: number
    readonly Loads: readonly LoadJson[]
  }
  /** Oldest first. */
  readonly Decisions: readonly (ScalingJson & { readonly Time: string })[]
}

export interface ScalingPolicyJson {
  readonly Min: number
  readonly Max: number
  readonly Targets: readonly {
    readonly Resource: ScaledResource
    readonly Percent: number
    readonly RelativeTo: Baseline['kind']
    /** The usage that counts as 100%, in billionths of a core or in bytes. */
    readonly Amount: number
  }[]
  readonly IntervalSeconds: number
  readonly WarmupSeconds: number
  readonly DownDelaySeconds: number
}
