import test from 'ava'
import { isRaftError } from '../../base/errors.ts'
import type { CoreStatus } from '../../core/status.ts'
import { EMPTY_CONFIGURATION } from '../../storage/empty-log.ts'
import { PendingCalls } from './pending-calls.ts'
import { Proposals } from './proposals.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'

/** A fake core that appends proposals at the term and index that the test sets. */
class FakeCore {
  term = 1
  lastIndex = 0
  role: CoreStatus['role'] = 'leader'
  transferee = 0

  propose(entries: readonly unknown[]): 'ok' | 'dropped' {
    if (this.role !== 'leader' || this.transferee !== 0) return 'dropped'
    if (entries.length === 0) throw new Error('a proposal must have entries')
    this.lastIndex += entries.length
    return 'ok'
  }

  proposeConfChange(): 'refused' {
    this.lastIndex += 1
    return 'refused'
  }

  status(): CoreStatus {
    const hard = { term: this.term, vote: 1, commit: 0 }
    const { role, lastIndex, transferee } = this
    const conf = EMPTY_CONFIGURATION
    const progress = new Map<number, never>()
    return { id: 1, lead: 1, role, hard, applied: 0, lastIndex, conf, transferee, progress }
  }
}

const command = Uint8Array.of(1)

interface Fixture {
  readonly clock: SimulatedClock
  readonly calls: PendingCalls
  readonly proposals: Proposals<string>
  readonly core: FakeCore
  /** Proposes one command and returns its outcome as a string. */
  readonly propose: () => Promise<string>
}

function setUp(): Fixture {
  const clock = new SimulatedClock()
  const calls = new PendingCalls(clock, 1000)
  const proposals = new Proposals<string>(calls)
  const core = new FakeCore()
  const propose = async (): Promise<string> => {
    try {
      const promise = proposals.add(command, {})
      proposals.flush(core)
      const { index, term, response } = await promise
      return `${term}/${index}: ${response}`
    } catch (error) {
      return isRaftError(error) ? error.code : String(error)
    }
  }
  return { clock, calls, proposals, core, propose }
}

test('a result goes to the proposal with the same index and term', async (t) => {
  const { proposals, propose } = setUp()
  const [first, second] = [propose(), propose()]
  proposals.onApplied(1, 1, 'one')
  proposals.onApplied(2, 1, 'two')
  t.is(await first, '1/1: one')
  t.is(await second, '1/2: two')
  t.is(proposals.waitingCount, 0)
})

test('when two proposals share an index, the committed term decides between them', async (t) => {
  const { proposals, core, propose } = setUp()
  const older = propose()
  core.term = 3
  core.lastIndex = 0
  const newer = propose()
  t.is(proposals.waitingCount, 2)
  proposals.onApplied(1, 1, 'the older survived')
  t.is(await older, '1/1: the older survived')
  proposals.onApplied(2, 4, undefined)
  t.is(await newer, 'NOT_LEADER')
})

test('an entry of a later term fails all proposals from earlier terms', async (t) => {
  const { proposals, propose } = setUp()
  const outcomes = [propose(), propose(), propose()]
  proposals.onApplied(1, 2, undefined)
  t.deepEqual(await Promise.all(outcomes), ['NOT_LEADER', 'NOT_LEADER', 'NOT_LEADER'])
})

test('a command that times out while queued is never proposed', async (t) => {
  const { clock, calls, proposals, core } = setUp()
  const promise = proposals.add(command, { timeoutMs: 10 })
  clock.stall(20)
  calls.sweep()
  t.notThrows(() => proposals.flush(core))
  await t.throwsAsync(promise, { code: 'TIMED_OUT' })
  t.is(core.lastIndex, 0)
})

test('a proposal covered by an installed snapshot has an unknown outcome', async (t) => {
  const { proposals, propose } = setUp()
  const skipped = propose()
  const later = propose()
  proposals.onRestored(1)
  t.is(await skipped, 'TIMED_OUT')
  proposals.onApplied(2, 1, 'later')
  t.is(await later, '1/2: later')
})

test('each reason for rejecting a proposal has its own error code', async (t) => {
  const { proposals, core, propose } = setUp()
  core.transferee = 2
  t.is(await propose(), 'UNAVAILABLE')
  core.transferee = 0
  core.propose = () => 'dropped'
  t.is(await propose(), 'RESOURCE_EXHAUSTED')
  core.role = 'follower'
  t.is(await propose(), 'NOT_LEADER')
  const change = proposals.proposeChange(core, { transition: 'auto', changes: [] }, {})
  const failure = await t.throwsAsync(change.promise)
  t.true(isRaftError(failure, 'FAILED_PRECONDITION'))
})

test('a call settles once: by result, timeout, abort or shutdown', async (t) => {
  const { clock, calls } = setUp()
  const code = async (promise: Promise<unknown>): Promise<string> => {
    const failure = await t.throwsAsync(promise)
    return isRaftError(failure) ? failure.code : String(failure)
  }
  const overdue = calls.start<void>({ timeoutMs: 50 }, 'too late')
  const resolved = calls.start<string>({}, 'too late')
  const stop = new AbortController()
  const aborted = calls.start<void>({ signal: stop.signal }, 'too late')
  const closed = calls.start<void>({}, 'too late')
  await clock.advance(49)
  calls.sweep()
  t.false(overdue.settled)
  await clock.advance(1)
  calls.sweep()
  resolved.resolve('answer')
  stop.abort(new Error('enough'))
  calls.close(new Error('over'))
  t.is(await code(overdue.promise), 'TIMED_OUT')
  t.is(await resolved.promise, 'answer')
  t.is(await code(aborted.promise), 'ABORTED')
  t.is(await code(closed.promise), 'Error: over')
  t.is(await code(calls.start<void>({}, 'too late').promise), 'Error: over')
})
