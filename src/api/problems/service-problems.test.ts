import test from 'ava'
import { at } from '../../base/assert.ts'
import { FakeSite, STANDBY } from '../../control/testing/fake-site.ts'
import { database } from '../../control/testing/volume-fixture.ts'
import { serviceHealth } from './service-problems.ts'
import { serviceFacts, suspectTaskFacts } from './store-facts.ts'

test('the advice for data that was set aside says how to free its space', async (t) => {
  const site = await FakeSite.start(database(STANDBY))
  await site.wait(5_000)
  site.powerOff('n1')
  await site.wait(40_000)
  site.powerOn('n1')
  await site.wait(10_000)
  const { store } = site.swarm
  const { problems } = serviceHealth(serviceFacts(store, at(store.list('services'), 0)), {
    tasks: suspectTaskFacts(store, store.list('tasks'), () => undefined),
    isNodeDown: () => false,
    nowMs: 0,
  })
  t.regex(
    problems.find(({ Kind }) => Kind === 'volume-moved')?.Advice ?? '',
    /^recover what you need .*: skein volume rm --node host-n1 db-kept-[\d-]+; to accept: /,
  )
})
