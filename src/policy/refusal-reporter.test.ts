/** Tests the reporter against a real store, with a simulated clock and a link that can be cut. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { REPORT_RATE } from '../store/audit/violation-report.ts'
import { decodeTransaction, encodeTransaction } from '../store/codec.ts'
import { LATEST_FORMAT as format } from '../store/format.ts'
import { Store } from '../store/store.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import { REPEAT_WINDOW_MS, RefusalReporter, TRACKED_MAX } from './refusal-reporter.ts'
import type { Refusal } from './refusals.ts'
import type { Violation } from './workload.ts'
import { testLoops } from '../store/testing/loops.ts'

const REPORT_INTERVAL_MS = 1000 / REPORT_RATE.perSecond

const PRIVILEGED: Violation = {
  rule: 'privileged',
  mode: 'enforce',
  field: 'Privileged',
  reason: 'no',
}

function refusal(name: string, violations = [PRIVILEGED]): Refusal {
  return {
    workload: { kind: 'container', name },
    violations,
    requester: { user: 'ann', command: 'run' },
  }
}

async function start(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-refusals-'))
  const [store, clock] = [new Store(), new SimulatedClock()]
  const link: { state: 'up' | 'cut' | 'loses replies' } = { state: 'up' }
  const proposer: Proposer = {
    propose(actions, { requestId = '' } = {}) {
      if (link.state !== 'cut') {
        const bytes = encodeTransaction({ requestId, at: '', actions }, { format })
        store.applyTransaction(decodeTransaction(bytes), store.index + 1, format)
      }
      if (link.state === 'up') return Promise.resolve({ index: store.index })
      return Promise.reject(new SwarmError('TIMED_OUT', 'no answer'))
    },
  }
  const loops = testLoops({ store, clock })
  const components = { proposer, loops, clock, random: seededRandom(1), log: silentLogger }
  const opened = new AsyncDisposableStack()
  opened.defer(() => rm(directory, { recursive: true }))
  t.teardown(() => opened.disposeAsync())
  return {
    link,
    open: async () => {
      const path = join(directory, 'refusals.json')
      const reporter = await RefusalReporter.open(components, { nodeId: 'n1', path })
      return opened.adopt(reporter, () => reporter.close())
    },
    pass: async (ms: number) => {
      for (let passed = 0; passed <= ms; passed += REPORT_INTERVAL_MS) {
        await clock.advance(passed === 0 ? 0 : REPORT_INTERVAL_MS)
        await setImmediate()
      }
    },
    reports: () => store.audit().flatMap(({ violation }) => violation ?? []),
  }
}

test('a refusal is reported immediately, and its repeats once per window', async (t) => {
  const { open, pass, reports } = await start(t)
  const reporter = await open()
  for (let count = 0; count < 50; count += 1) reporter.record(refusal('a'))
  await pass(0)
  t.like(reports(), { length: 1, 0: { name: 'a', user: 'ann', outcome: 'refused', count: 1 } })
  await pass(3 * REPEAT_WINDOW_MS)
  t.deepEqual(
    reports().map(({ count }) => count),
    [1, 49],
  )
})

test('a report lists each enforced rule, and is a warning if there is none', async (t) => {
  const { open, pass, reports } = await start(t)
  const reporter = await open()
  const warning = { ...PRIVILEGED, rule: 'limits', mode: 'warn' } as const
  const long = { ...PRIVILEGED, rule: 'bind-mounts', reason: '€'.repeat(5000) }
  const mounts = Array.from({ length: 9 }, (_, index) => ({ ...long, field: `Mounts[${index}]` }))
  reporter.record(refusal('a'.repeat(500), [warning, ...mounts, PRIVILEGED]))
  reporter.record(refusal('b', [warning]))
  await pass(0)
  const [refused, warned] = reports()
  t.deepEqual([...new Set(refused?.rules.map(({ rule }) => rule))], ['bind-mounts', 'privileged'])
  t.like(warned, { outcome: 'warned', rules: [{ rule: 'limits' }] })
})

test('a flood is rate-limited, and what does not fit in the queue is counted', async (t) => {
  const { open, pass, reports } = await start(t)
  const reporter = await open()
  for (let count = 0; count < 1000; count += 1) reporter.record(refusal(`c${count}`))
  await pass(0)
  t.is(reports().length, REPORT_RATE.burst)
  await pass(TRACKED_MAX * REPORT_INTERVAL_MS)
  t.is(reports().length, TRACKED_MAX)
  t.is(
    reports().reduce((sum, { count, dropped }) => sum + count + dropped, 0),
    1000,
  )
})

for (const state of ['cut', 'loses replies'] as const) {
  test(`a report is recorded exactly once after a restart (link: ${state})`, async (t) => {
    const { link, open, pass, reports } = await start(t)
    const first = await open()
    link.state = state
    for (const name of ['a', 'b', 'a', 'a']) first.record(refusal(name))
    await pass(2 * REPEAT_WINDOW_MS)
    await first.close()
    link.state = 'up'
    await open()
    await pass(0)
    t.deepEqual(
      reports().map(({ name, count }) => `${name} ${count}`),
      ['a 1', 'b 1', 'a 2'],
    )
    t.is(reports()[0]?.at, reports()[2]?.at, 'an event has the time of its refusal')
  })
}
