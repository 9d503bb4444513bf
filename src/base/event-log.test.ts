import test from 'ava'
import { EventLog, HISTORY_SIZE, type NodeEvent } from './event-log.ts'

const START: NodeEvent = { type: 'container', action: 'start', id: 'web', attributes: {} }

test('events in the same millisecond get distinct, increasing times', (t) => {
  let nowMs = 7
  const log = new EventLog({ wallMs: () => nowMs })
  log.emit(START)
  log.emit(START)
  nowMs = 8
  log.emit(START)
  const times = log.history().map(({ timeUs }) => timeUs)
  t.deepEqual(times, [7000, 7001, 8000])
})

test('the history is bounded, and periodic events do not push the others out of it', (t) => {
  const log = new EventLog({ wallMs: () => 0 })
  for (let index = 0; index <= HISTORY_SIZE; index += 1) log.emit({ ...START, id: String(index) })
  for (let index = 0; index < 3 * HISTORY_SIZE; index += 1) log.emit({ ...START, isPeriodic: true })
  const history = log.history()
  t.is(history.length, 2 * HISTORY_SIZE)
  t.is(history[0]?.id, '1')
  t.is(history.filter(({ isPeriodic }) => isPeriodic).length, HISTORY_SIZE)
})
