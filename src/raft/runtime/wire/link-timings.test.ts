import test from 'ava'
import { EMPTY_CONFIGURATION } from '../../storage/empty-log.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'
import { memberNumber } from '../membership/member-numbers.ts'
import { Members } from '../membership/members.ts'
import { Membership } from '../membership/membership.ts'
import type { Transport } from '../interfaces.ts'
import { LinkTimings } from './link-timings.ts'

/** Returns the peers for which the core of `self` gets timings, when all links are slow. */
function timedPeers(self: string, leader: string) {
  const [voters, learners] = [
    ['v1', 'v2'],
    ['l1', 'l2', 'l3'],
  ]
  const members = new Members(self, Membership.none)
  const conf = { voters: voters.map(memberNumber), learners: learners.map(memberNumber) }
  const servers = [...voters, ...learners].map((id) => ({ id, address: id }))
  members.change({ ...EMPTY_CONFIGURATION, ...conf }, servers, 1)
  let timed: (string | undefined)[] = []
  new LinkTimings({
    clock: new SimulatedClock(),
    transport: { line: () => ({ lateMs: 500, beatMs: 0 }) } as unknown as Transport,
    members,
    onChange: () => {},
    core: {
      lead: memberNumber(leader),
      setPeerTimings: (timings) => (timed = [...timings.keys()].map((id) => members.nameOf(id))),
    },
  }).poll({ tickMs: 100 })
  return new Set(timed)
}

test('a voter times the links to all other members', (t) => {
  t.deepEqual(timedPeers('v2', 'v1'), new Set(['v1', 'l1', 'l2', 'l3']))
})

test('a learner times only the links to the voters and its leader', (t) => {
  t.deepEqual(timedPeers('l1', 'v1'), new Set(['v1', 'v2']))
  t.deepEqual(timedPeers('l1', 'l2'), new Set(['v1', 'v2', 'l2']), 'its configuration may lag')
})
