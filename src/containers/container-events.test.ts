import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { EventLog } from '../base/event-log.ts'
import { systemRandom } from '../base/random.ts'
import { FIXTURE_TIME, taskDraft } from '../store/testing/fixtures.ts'
import { ContainerEvents } from './container-events.ts'

function createFixture(): { readonly log: EventLog; readonly events: ContainerEvents } {
  const log = new EventLog(systemClock)
  const meta = { version: 1, createdVersion: 1, createdAt: FIXTURE_TIME, updatedAt: FIXTURE_TIME }
  const container = { id: 'c1', name: 'web', task: { ...taskDraft('c1'), meta } }
  return {
    log,
    events: new ContainerEvents({ events: log, random: systemRandom }, () => container),
  }
}

test('running out of memory is reported before the exit, which says how long the run took', (t) => {
  const { log, events } = createFixture()
  events.emitExit({ exitCode: 137, outOfMemory: true }, 2_900)
  t.like(log.history(), [
    { action: 'oom' },
    { action: 'die', attributes: { exitCode: '137', execDuration: '2' } },
  ])
})

test('running out of memory is reported once for each run', (t) => {
  const { log, events } = createFixture()
  events.whileRunning.onOutOfMemory()
  events.emitExit({ exitCode: 0, outOfMemory: true }, 0)
  events.emitExit({ exitCode: 137, outOfMemory: true }, 0)
  t.deepEqual(
    log.history().map(({ action }) => action),
    ['oom', 'die', 'oom', 'die'],
  )
})

test('a run that never got its networks and volumes does not report releasing them', (t) => {
  const { log, events } = createFixture()
  events.emitDetached([{ id: 'n1', name: 'back', type: 'bridge' }], ['data'])
  t.deepEqual(log.history(), [])
})
