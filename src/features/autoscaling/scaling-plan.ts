/**
 * Decides a service's replica count from one round of measurements. It is a pure function, and its
 * only memory is the `LowLoad` that the caller passes from each round to the next.
 *
 * The count that a load needs is the one at which the average would be at or just below the target.
 * A service therefore never scales back at the same load.
 */
import { pluralise } from '../../base/wording.ts'
import type { ResourceLoad, ScalingDecision } from '../../store/audit/scaling-decision.ts'
import { withinRange, type AutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import { TOLERANCE, baselineOf } from '../../control/commands/autoscale-rules.ts'
import { replicasOf } from '../../control/model/service-mode.ts'
import type { Replica } from './task-meter.ts'

/** One step multiplies or divides the count by at most this factor. */
const STEP_FACTOR = 2

/** Keeps a rounding error from adding a replica at an exact multiple of the target. */
const EPSILON = 1e-9

/** An unbroken run of complete measurements that all needed fewer replicas. */
export interface LowLoad {
  readonly sinceMs: number
  /** The measurement in the run that needed the most. */
  readonly peak: Demand
}

interface Demand {
  readonly loads: readonly ResourceLoad[]
  /** The count that the loads need, regardless of the policy's range. */
  readonly needed: number
}

export interface ScalingInput {
  readonly service: Pick<Service, 'spec' | 'updateStatus' | 'canary'>
  readonly policy: AutoscalePolicy
  readonly replicas: readonly Replica[]
  /** Whether the spec has changed since the previous round. Its update may not have begun yet. */
  readonly isNewSpec: boolean
  readonly lowLoad: LowLoad | undefined
  readonly nowMs: number
}

interface Verdict {
  readonly reason: string
  readonly decision?: ScalingDecision
  /** The input for the next round. */
  readonly lowLoad?: LowLoad
}

export interface ScalingPlan extends Verdict {
  /** The averages of the `measured` replicas. */
  readonly loads: readonly ResourceLoad[]
  readonly measured: number
}

const UPDATE_STATES: Readonly<Record<string, string>> = {
  updating: 'an update is in progress',
  paused: 'the update is paused; update the service again or roll it back',
  rollback_started: 'a rollback is in progress',
  rollback_paused: 'the rollback is paused; update the service again',
}

export function planScaling(input: ScalingInput): ScalingPlan {
  const { service, policy, replicas } = input
  const usages = replicas.flatMap((replica) => (replica.type === 'measured' ? [replica.usage] : []))
  const measured = usages.length
  const loads = (measured === 0 ? [] : policy.targets).map(({ resource, percent }) => {
    const total = usages.reduce((sum, usage) => sum + usage[resource], 0)
    const capacity = measured * baselineOf(service.spec, resource).amount
    return { resource, percent: (100 * total) / capacity, targetPercent: percent }
  })
  const count = replicasOf(service.spec)
  const needed = Math.max(...loads.map((load) => neededFor(load, { measured, count })))
  const demand = { loads: loads.map(rounded), needed }
  return { ...judge(input, demand), loads: demand.loads, measured }
}

/** Replicas without a measurement count as idle, so `measured` can be less than `count`. */
function neededFor(
  { percent, targetPercent }: ResourceLoad,
  { measured, count }: { readonly measured: number; readonly count: number },
): number {
  const exact = (measured * percent) / targetPercent
  return Math.abs(exact / count - 1) <= TOLERANCE + EPSILON ? count : Math.ceil(exact - EPSILON)
}

function rounded(load: ResourceLoad): ResourceLoad {
  return { ...load, percent: Math.round(10 * load.percent) / 10 }
}

function judge(input: ScalingInput, demand: Demand): Verdict {
  const { service, policy } = input
  const from = replicasOf(service.spec)
  const update = UPDATE_STATES[service.updateStatus?.state ?? '']
  // A canary phase may last for days, and replaces no task unless it is updating.
  const isHeld = service.canary !== undefined && service.canary.state !== 'updating'
  if (update !== undefined && service.updateStatus?.isLate !== true && !isHeld)
    return { reason: `not scaling, because ${update}` }
  if (withinRange(policy, from) !== from) {
    const reason = `the count was outside min:${policy.min} and max:${policy.max}`
    return decide({ from, to: withinRange(policy, from), loads: [], reason })
  }
  const gap = measurementGap(input, demand)
  if (gap !== undefined) return { reason: `not scaling, because ${gap}` }
  if (demand.needed > from) return scaleUp(input, demand)
  if (demand.needed === from) return { reason: 'the number of replicas suits the load' }
  if (from === policy.min) return { reason: `the load is low, but min is ${policy.min}` }
  return scaleDown(input, demand)
}

/**
 * Returns why the measurements are not enough for a decision, if they are not. Replicas that are
 * missing or unmeasured can only add to the load, so they do not prevent scaling up.
 */
function measurementGap(
  { service, replicas, isNewSpec }: ScalingInput,
  { needed }: Demand,
): string | undefined {
  const [first, ...others] = replicas.filter((replica) => replica.type === 'unmeasured')
  const count = replicasOf(service.spec)
  if (first !== undefined && needed <= count) {
    const more = others.length === 0 ? '' : ` (and ${others.length} more without a measurement)`
    return `${first.reason}${more}`
  }
  if (replicas.length > count || (replicas.length < count && needed <= count)) {
    return `the service has ${pluralise(replicas.length, 'task')} for ${pluralise(count, 'replica')}`
  }
  if (replicas.every(({ type }) => type === 'unplaced')) return 'no replica has a node'
  return isNewSpec ? 'the service has just been updated' : undefined
}

function scaleUp({ service, policy, replicas }: ScalingInput, demand: Demand): Verdict {
  const from = replicasOf(service.spec)
  const need = `the load needs ${demand.needed} replicas`
  if (from === policy.max) return { reason: `${need}, but max is ${policy.max}` }
  const unplaced = replicas.filter(({ type }) => type === 'unplaced').length
  if (unplaced > 0) return { reason: `${need}, but ${unplaced} of the ${from} cannot be placed` }
  const to = Math.min(demand.needed, policy.max, from * STEP_FACTOR)
  return decide({ from, to, loads: demand.loads, reason: demandText(demand, 'at') })
}

function scaleDown({ service, policy, lowLoad, nowMs }: ScalingInput, demand: Demand): Verdict {
  const from = replicasOf(service.spec)
  const sinceMs = lowLoad?.sinceMs ?? nowMs
  const peak = lowLoad !== undefined && lowLoad.peak.needed > demand.needed ? lowLoad.peak : demand
  const to = Math.max(peak.needed, policy.min, Math.ceil(from / STEP_FACTOR))
  const seconds = Math.ceil((sinceMs + policy.downDelayMs - nowMs) / 1_000)
  if (seconds > 0) {
    const reason = `scaling down to ${to} if the load stays low for another ${seconds}s`
    return { reason, lowLoad: { sinceMs, peak } }
  }
  return decide({ from, to, loads: peak.loads, reason: demandText(peak, 'peaking at') })
}

function decide(decision: ScalingDecision): Verdict {
  return { reason: `scaling from ${decision.from} to ${decision.to}`, decision }
}

/** Returns, for example, `cpu at 140% (target 70%) needs 4 replicas`. */
function demandText({ loads, needed }: Demand, preposition: string): string {
  const parts = loads.map(({ resource, percent, targetPercent }) => {
    return `${resource} ${preposition} ${percent}% (target ${targetPercent}%)`
  })
  const verb = parts.length === 1 ? 'needs' : 'need'
  return `${parts.join(' and ')} ${verb} ${pluralise(Math.max(1, needed), 'replica')}`
}
