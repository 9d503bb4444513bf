/** Tests for when a node reports its description and when it writes nothing. */
import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import type { LoopHandle } from '../store/loops/loop.ts'
import { Store } from '../store/store.ts'
import { nodeDraft, transactionOf } from '../store/testing/fixtures.ts'
import { testLoops } from '../store/testing/loops.ts'
import type { Action, Proposer } from '../store/transactions/transaction.ts'
import { selfReportLoop } from './self-report.ts'

/** Creates a store with this node's record, and the loop that reports a fake host. */
function createFixture() {
  const clock = new ManualClock()
  const store = new Store()
  const apply = (actions: readonly Action[]): void => {
    const index = store.index + 1
    const result = store.applyTransaction(transactionOf(`r${index}`, actions), index)
    if (!result.ok) throw new Error(result.message)
  }
  const object = nodeDraft('self')
  apply([{ type: 'create', table: 'nodes', object }])
  const proposer: Proposer = {
    propose: (actions) => {
      apply(actions)
      return Promise.resolve({ index: store.index })
    },
  }
  const host = { addresses: ['192.0.2.1'], notify: () => {}, isLow: (_wasLow: boolean) => false }
  const loops = testLoops({ store, clock, onFailingChange: () => report.wake() })
  const loop = selfReportLoop(
    {
      store,
      proposer,
      loops,
      describe: (stored) => ({
        ...object.description,
        addresses: host.addresses,
        isLowOnDisk: host.isLow(stored.isLowOnDisk === true),
      }),
      onHostChange: (listener) => {
        host.notify = listener
        return () => {
          host.notify = () => {}
        }
      },
    },
    { nodeId: 'self', reachedAt: () => object },
  )
  const report: LoopHandle = loops.add(loop)
  const storedAddresses = (): readonly string[] | undefined =>
    store.get('nodes', 'self')?.description.addresses
  return { clock, store, loops, proposer, host, report, known: storedAddresses }
}

test('a host change is reported once, as soon as it is signalled', async (t) => {
  const { clock, store, host, report, known: storedAddresses } = createFixture()
  await clock.advance(1)
  t.deepEqual(storedAddresses(), ['192.0.2.1'], 'the description is reported at start-up')
  const { index } = store
  host.notify()
  await clock.advance(1)
  t.is(store.index, index, 'nothing is written without a change')
  host.addresses = ['192.0.2.1', '192.0.2.2']
  host.notify()
  host.notify()
  await clock.advance(1)
  t.deepEqual(storedAddresses(), ['192.0.2.1', '192.0.2.2'])
  t.is(store.index, index + 1)
  await report[Symbol.asyncDispose]()
  host.addresses = []
  host.notify()
  await clock.advance(120_000)
  t.is(store.index, index + 1, 'nothing is written after stop')
  t.is(clock.pending, 0)
})

test('a change that is not signalled is detected within a minute', async (t) => {
  const { clock, store, host, report, known: storedAddresses } = createFixture()
  await clock.advance(1)
  const { index } = store
  host.addresses = ['192.0.2.9']
  await clock.advance(60_000)
  t.deepEqual(storedAddresses(), ['192.0.2.9'])
  await clock.advance(600_000)
  t.is(store.index, index + 1, 'an idle cluster stays idle')
  await report[Symbol.asyncDispose]()
})

test('a condition with hysteresis continues from its stored state', async (t) => {
  const { clock, store, host, report } = createFixture()
  host.isLow = () => true
  await clock.advance(60_000)
  const { index } = store
  host.isLow = (wasLow) => wasLow
  await clock.advance(600_000)
  t.true(store.get('nodes', 'self')?.description.isLowOnDisk)
  t.is(store.index, index)
  await report[Symbol.asyncDispose]()
})

test('a loop that keeps failing is reported with one write, and withdrawn with another', async (t) => {
  const { clock, store, loops } = createFixture()
  await clock.advance(1)
  const { index } = store
  const reported = () => store.get('nodes', 'self')?.description.failingLoops
  let isBroken = true
  const pass = (): void => {
    if (isBroken) throw new SwarmError('NOT_FOUND', `broken at ${clock.monotonicMs()}`)
  }
  loops.add({ name: 'trial', runsOn: 'all', wakesOn: ['nodes'], load: () => ({ pass }) })
  await clock.advance(45_000)
  t.like(reported(), [{ name: 'trial' }])
  await clock.advance(600_000)
  isBroken = false
  await clock.advance(10_000)
  t.is(reported(), undefined)
  t.is(store.index, index + 2)
})

test('the report that ends an outage does not claim that reports are failing', async (t) => {
  const { clock, store, loops, proposer } = createFixture()
  const { index } = store
  const propose = proposer.propose.bind(proposer)
  proposer.propose = () => Promise.reject(new SwarmError('TIMED_OUT', 'no answer'))
  await clock.advance(45_000)
  t.like(loops.failing(), [{ name: 'node reports' }])
  proposer.propose = propose
  await clock.advance(5_000)
  t.is(store.index, index + 1)
})
