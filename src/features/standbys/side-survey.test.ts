import test from 'ava'
import type { PairCopy } from '../../agent/standby/interfaces.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { SideSurvey, type SurveyComponents } from './side-survey.ts'

test("a copy's age does not depend on the wall clock", (t) => {
  const clock = new ManualClock()
  const copies = [clock.monotonicMs() - 60_000, -Infinity].map((takenMonotonicMs): PairCopy => {
    return { state: 'current', takenMs: clock.wallMs() - 5_000, takenMonotonicMs }
  })
  const controls = { pairs: () => copies.map((copy) => ({ pair: { id: 'pair' }, copy })) }
  const survey = new SideSurvey({ clock, controls } as unknown as SurveyComponents)
  t.deepEqual(
    survey.ownSides().map(({ copyAgeMs }) => copyAgeMs),
    [60_000, undefined],
  )
})
