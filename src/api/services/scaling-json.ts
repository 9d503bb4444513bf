/** The autoscaler's decisions, as explanations and the audit log show them. */
import type { ResourceLoad, ScalingDecision } from '../../store/audit/scaling-decision.ts'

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
