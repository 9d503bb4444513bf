import test from 'ava'
import * as fc from 'fast-check'
import { assert } from '../../base/assert.ts'
import { parseAutoscalePolicy, type AutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { withTemplate } from '../../control/testing/specs.ts'
import { planScaling, type LowLoad, type ScalingInput } from './scaling-plan.ts'
import type { Replica } from './task-meter.ts'

const ROUND_MS = 15_000

/** With these reservations, a usage is also a percentage. */
const Resources = { Reservations: { NanoCPUs: 100, MemoryBytes: 100 } }

function policyOf(label: string): AutoscalePolicy {
  const policy = parseAutoscalePolicy(label)
  assert(typeof policy !== 'string', 'the label is valid')
  return policy
}

function measured(count: number, cpu: number, memory = 0): Replica[] {
  return Array.from({ length: count }, () => ({ type: 'measured', usage: { cpu, memory } }))
}

function input(policy: AutoscalePolicy, replicas: readonly Replica[]): ScalingInput {
  const spec = withTemplate(serviceSpec('web', replicas.length), { Resources })
  return { service: { spec }, policy, replicas, isNewSpec: false, lowLoad: undefined, nowMs: 0 }
}

/** Spreads each total load over the replicas, and returns the count after each round. */
function simulate(policy: AutoscalePolicy, first: number, totals: readonly (number | undefined)[]) {
  let count = first
  let lowLoad: LowLoad | undefined
  return totals.map((total, round) => {
    const replicas = measured(count, (total ?? 0) / count)
    if (total === undefined) replicas[0] = { type: 'unmeasured', reason: 'web.1 is not running' }
    const plan = planScaling({ ...input(policy, replicas), lowLoad, nowMs: round * ROUND_MS })
    lowLoad = plan.lowLoad
    count = plan.decision?.to ?? count
    return count
  })
}

const POLICY = policyOf('cpu:70%,min:2,max:10,down-delay:30s')

test('a decision states the load, the target and the count that is needed', (t) => {
  t.deepEqual(planScaling(input(POLICY, measured(2, 200))).decision, {
    from: 2,
    to: 4,
    loads: [{ resource: 'cpu', percent: 200, targetPercent: 70 }],
    reason: 'cpu at 200% (target 70%) needs 6 replicas',
  })
})

test('a load within a tenth of the target changes nothing', (t) => {
  const policy = policyOf('cpu:70%,max:100,down-delay:0s')
  const counts = [62, 63, 77, 78].map((cpu) => simulate(policy, 50, [50 * cpu]))
  t.deepEqual(counts.flat(), [45, 50, 50, 56])
})

test('each step down takes a full delay, follows the peak and at most halves the count', (t) => {
  t.deepEqual(simulate(POLICY, 10, [0, 0, 0, 0, 0, 0, 0, 0, 0]), [10, 10, 5, 5, 5, 3, 3, 3, 2])
  t.deepEqual(simulate(POLICY, 10, [0, 490, 0]), [10, 10, 7])
  t.deepEqual(simulate(POLICY, 10, [0, 0, undefined, 0, 0, 0]), [10, 10, 10, 10, 10, 5])
})

test('with two targets, the one that needs more replicas decides', (t) => {
  const policy = policyOf('cpu:50%,memory:50%,max:10,down-delay:0s')
  const next = (cpu: number, memory: number) =>
    planScaling(input(policy, measured(4, cpu, memory))).decision?.to
  t.deepEqual([next(5, 75), next(75, 5), next(5, 50), next(25, 35)], [6, 6, undefined, 3])
})

test('replicas that cannot be placed prevent scaling up but not scaling down', (t) => {
  const policy = policyOf('cpu:70%,max:10,down-delay:0s')
  const plan = (cpu: number) =>
    planScaling(input(policy, [...measured(2, cpu), { type: 'unplaced' }, { type: 'unplaced' }]))
  t.like(plan(350), {
    decision: undefined,
    reason: 'the load needs 10 replicas, but 2 of the 4 cannot be placed',
  })
  t.is(plan(70).decision?.to, 2)
})

test('a slot that has finished for good prevents scaling down but not scaling up', (t) => {
  const policy = policyOf('cpu:70%,max:10,down-delay:0s')
  const next = (replicas: Replica[]) =>
    planScaling({ ...input(policy, measured(2, 0)), replicas }).decision?.to
  t.deepEqual([next(measured(1, 280)), next(measured(1, 10)), next([])], [4, undefined, undefined])
})

test('a count outside the range is corrected without measurements', (t) => {
  t.deepEqual([simulate(POLICY, 1, [undefined]), simulate(POLICY, 30, [undefined])], [[2], [10]])
})

const scenarios = fc
  .record({
    target: fc.integer({ min: 1, max: 300 }),
    bounds: fc.array(fc.integer({ min: 1, max: 60 }), { minLength: 3, maxLength: 3 }),
    delayRounds: fc.nat(5),
  })
  .map(({ target, bounds, delayRounds }) => {
    const [min, first = 1, max] = bounds.toSorted((a, b) => a - b)
    const label = `cpu:${target}%,min:${min},max:${max},down-delay:${delayRounds * ROUND_MS}ms`
    return { policy: policyOf(label), target, first, delayRounds }
  })
const totalLoad = fc.nat(5_000)

test('any series of loads gives bounded steps, and a step down covers its whole delay', async (t) => {
  const series = fc.array(fc.option(totalLoad, { nil: undefined }), { size: 'medium' })
  const property = fc.property(scenarios, series, (scenario, totals) => {
    const { policy, target, first, delayRounds } = scenario
    const counts = [first, ...simulate(policy, first, totals)]
    return totals.every((total, round) => {
      const [from = 0, to = 0] = counts.slice(round)
      if (to === from) return true
      if (total === undefined || to < policy.min || to > policy.max) return false
      if (to > from) return to <= 2 * from && total / from > 1.1 * target
      const start = round - delayRounds
      return (
        start >= 0 &&
        to >= from / 2 &&
        counts.slice(start, round + 1).every((count) => count === from) &&
        totals.slice(start, round + 1).every((past) => past !== undefined && past <= to * target)
      )
    })
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 500 }))
})

test('a constant load settles near the target and never reverses direction', async (t) => {
  const property = fc.property(scenarios, totalLoad, ({ policy, target, first }, total) => {
    const totals = Array.from({ length: 60 }, () => total)
    const counts = [first, ...simulate(policy, first, totals)]
    const directions = new Set(counts.slice(1).map((to, i) => Math.sign(to - (counts[i] ?? 0))))
    const last = counts.at(-1) ?? 0
    const isEnough = last === policy.max || total / last <= 1.1001 * target
    const isLean = last === policy.min || total / (last - 1) > 0.8999 * target
    return !(directions.has(1) && directions.has(-1)) && isEnough && isLean
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 500 }))
})

test('no load causes a decision during an update or right after it', async (t) => {
  const states = fc.constantFrom('updating', 'paused', 'rollback_started', 'rollback_paused')
  const property = fc.property(scenarios, totalLoad, states, ({ policy, first }, total, state) => {
    const steady = input(policy, measured(first, total))
    const service = { ...steady.service, updateStatus: { state, startedAt: '', message: '' } }
    const plans = [planScaling({ ...steady, service }), planScaling({ ...steady, isNewSpec: true })]
    return plans.every(({ decision, lowLoad }) => decision === undefined && lowLoad === undefined)
  })
  await t.notThrowsAsync(fc.assert(property))
})
