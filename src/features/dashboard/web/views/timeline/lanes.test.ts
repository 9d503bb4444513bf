import test from 'ava'
import type { Problem } from '../../../../../api/problems/problem.ts'
import type { TimelineEntryJson } from '../../../../timeline/api-types.ts'
import { criticalFirst } from '../../swarm/states.ts'
import { lanesOf, ticksOf, toneOf } from './lanes.ts'

/** A second is one percent of this period. */
const PERIOD = { fromMs: 100_000, toMs: 200_000 }
const at = (percent: number): string => new Date(PERIOD.fromMs + percent * 1000).toISOString()

function entry(ID: string, Kind: string, percent: number, fields: object = {}): TimelineEntryJson {
  const subject = { SubjectID: 'web', Subject: 'web', NodeID: 'a', Node: 'a', Message: ID }
  return { ID, Kind, Time: at(percent), Severity: 'warning', ...subject, ...fields }
}

function problem(Kind: string, fields: object = {}): Problem {
  return { Kind, SubjectID: 'web', Subject: 'web', State: '', Reason: '', Advice: '', ...fields }
}

test('each problem is one span, whichever of its ends lie in the period', (t) => {
  const entries = [
    entry('1', 'problem-ended', 10, { Problem: 'crash-loop', BeganID: '0', BeganAt: at(-50) }),
    entry('2', 'problem-began', 20, { Problem: 'crash-loop', EndedAt: at(40) }),
    entry('3', 'problem-began', 30, { Problem: 'task-problem' }),
    entry('4', 'problem-ended', 40, { Problem: 'crash-loop', BeganID: '2', BeganAt: at(20) }),
    entry('5', 'task-crashed', 50),
    entry('6', 'power-cut', 60, { SubjectID: 'z', Subject: 'z', Severity: 'critical' }),
  ]
  const current = [problem('task-problem'), problem('backup-overdue', { Since: at(-9) })]
  const [node, service] = lanesOf(entries, current, PERIOD)
  t.like(node, { name: 'z', events: [{ start: 60, tone: 'bad' }] })
  t.like(service?.events, [{ start: 50, end: 50 }])
  t.deepEqual(
    service?.rows.map((row) => row.map(({ start, end }) => `${start}-${end}`)),
    [['0-10', '20-40'], ['0-100'], ['30-100']],
  )
})

test('the ticks of the axis are round times within the period', (t) => {
  t.deepEqual(ticksOf(PERIOD, 60_000), [120_000, 180_000])
})

test('critical problems come first, and the others keep their order', (t) => {
  const kinds = ['clock-skew', 'disk-nearly-full', 'crash-loop', 'task-problem', 'no-leader']
  t.deepEqual(
    criticalFirst(kinds.map((kind) => problem(kind))).map(({ Kind }) => Kind),
    ['crash-loop', 'no-leader', 'clock-skew', 'disk-nearly-full', 'task-problem'],
  )
})

test('the end of a problem is good news only if its subject has recovered', (t) => {
  const Message = 'node-down no longer applies, because the node was removed'
  t.is(toneOf(entry('1', 'problem-ended', 10, { Message })), 'idle')
  t.is(toneOf(entry('2', 'problem-ended', 10)), 'good')
})
