import test from 'ava'
import { Expectations } from './expectations.ts'
import {
  COMMAND_WEIGHTS,
  DRILL_KINDS,
  FAULT_WEIGHTS,
  FEATURE_COMMAND_KINDS,
  FEATURE_DRILL_KINDS,
  PAIR_COMMAND_WEIGHTS,
  PAIR_DRILL_KINDS,
  PAIR_FAULT_WEIGHTS,
  TRANSFERS,
  planPairRun,
  planRotation,
  planRun,
} from './plan.ts'

const plans = (count: number) => Array.from({ length: count }, (_, seed) => planRun(seed + 1, 30))

test('a seed always gives the same steps, with the requested number of faults', (t) => {
  t.deepEqual(planRun(7, 20), planRun(7, 20))
  t.notDeepEqual(planRun(7, 20), planRun(8, 20))
  t.is(
    planRun(7, 20)
      .flat()
      .filter(({ type }) => type === 'fault').length,
    20,
  )
})

test('the first ten seeds use every command and every fault', (t) => {
  const kinds = plans(10)
    .flat(2)
    .flatMap((step) => ('kind' in step ? step.kind : []))
  const weighted = Object.keys({ ...COMMAND_WEIGHTS, ...PAIR_COMMAND_WEIGHTS, ...FAULT_WEIGHTS })
  const all = new Set([...weighted, ...FEATURE_COMMAND_KINDS.flat()])
  t.deepEqual(all.symmetricDifference(new Set(kinds)), new Set())
})

test('each of the first ten seeds has every command, drill and full disk of the features', (t) => {
  for (const [index, rounds] of plans(10).entries()) {
    const planned = rounds.flatMap((steps, round) => [
      ...steps.flatMap((step) => ('kind' in step ? step.kind : [])),
      ...planRotation([FEATURE_DRILL_KINDS, TRANSFERS], index + 1, round),
    ])
    const wanted = new Set([...FEATURE_COMMAND_KINDS.flat(), ...FEATURE_DRILL_KINDS, ...TRANSFERS])
    t.deepEqual(wanted.difference(new Set(planned)), new Set())
  }
})

test('a round scales the sites, starts one canary and decides on it, in that order', (t) => {
  for (const steps of plans(50).flat()) {
    const kinds = steps.flatMap((step) => ('kind' in step ? step.kind : []))
    const ordered = kinds.filter((kind) => /canary|sites/.test(kind))
    t.regex(ordered.join(' '), /^scale-sites \S+ decide-canary$/)
  }
})

test('a run of 30 faults has every drill', (t) => {
  const drills = planRun(7, 30).flatMap((_, round) => planRotation(DRILL_KINDS, 7, round))
  t.deepEqual([...new Set(drills)].toSorted(), DRILL_KINDS.flat().toSorted())
})

test('a run of 100 faults on two machines has every fault and every drill', (t) => {
  const rounds = planPairRun(1, 100)
  const faults = rounds.flat().flatMap((step) => (step.type === 'fault' ? step.kind : []))
  t.is(faults.length, 100)
  t.deepEqual([...new Set<string>(faults)].toSorted(), Object.keys(PAIR_FAULT_WEIGHTS).toSorted())
  const drills = rounds.flatMap((_, round) => planRotation(PAIR_DRILL_KINDS, 1, round))
  t.deepEqual([...new Set(drills)].toSorted(), PAIR_DRILL_KINDS.flat().toSorted())
})

test('a round ends all its faults, and replaces at most one whole disk', (t) => {
  for (const steps of [...plans(200).flat(), ...planPairRun(1, 1_000)]) {
    const faulty = new Set<number>()
    for (const step of steps) {
      if (step.type === 'fault') faulty.add(step.node)
      if (step.type === 'recover') faulty.delete(step.node)
    }
    t.is(faulty.size, 0)
    t.true(steps.filter((step) => 'kind' in step && step.kind === 'replace-disk').length <= 1)
  }
})

test('an acknowledged change is required, and a failed one is allowed', (t) => {
  const expectations = new Expectations()
  expectations.record('web', 'version', 'v1', true)
  expectations.record('web', 'version', 'v2', true)
  expectations.record('web', 'version', 'v3', false)
  const mismatches = () =>
    ['v1', 'v2', 'v3'].flatMap((value) => expectations.check('web', 'version', value))
  t.deepEqual(mismatches(), ['web has version "v1" instead of "v2" or "v3"'])
  expectations.forget('web')
  t.deepEqual(mismatches(), [])
})
