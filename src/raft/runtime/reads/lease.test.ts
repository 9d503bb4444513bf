import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { LeaderLease } from './lease.ts'

const options = { leaseReads: true, tickMs: 100, electionTicks: 10 }

/**
 * Reports whether the lease is held after a tick, given that the latest round (3) is confirmed.
 * `openedRound` is the latest round before that tick.
 */
function isHeldAfterTick(openedRound: number): boolean {
  const clock = { ...systemClock, monotonicMs: () => 5000 }
  const core = { term: 1, leaseRounds: { openedRound: 3, confirmedRound: 3 } }
  const lease = new LeaderLease({ clock, core })
  lease.onTick(options, { startMs: 5000, openedRound })
  return lease.isHeld(options, false)
}

test('a lease starts when a tick sends a heartbeat round', (t) => {
  t.true(isHeldAfterTick(2))
})

test('a tick without heartbeats does not timestamp a round sent by an earlier read', (t) => {
  t.false(isHeldAfterTick(3))
})
