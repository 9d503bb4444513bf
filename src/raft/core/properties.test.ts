/** Property tests of the core's building blocks against naive oracles. */
import test from 'ava'
import * as fc from 'fast-check'
import { pack } from 'msgpackr'
import { isRaftError } from '../base/errors.ts'
import { decodeConfChange, encodeConfChange } from './membership/conf-change-codec.ts'
import { ConfChanger, restoreTracker } from './membership/conf-changer.ts'
import type { ConfChange, ConfChangeSingle, ConfState, Entry, PeerId } from './log/entry.ts'
import { ENTRY_TYPES, withEntryRows } from './log/entry-rows.ts'
import { Inflights } from './membership/inflights.ts'
import { JointConfig, MajorityConfig } from './membership/quorum.ts'
import { Tracker } from './membership/tracker.ts'

const LIMITS = { maxInflightMessages: 10, maxInflightBytes: 1000 }
const peer = fc.integer({ min: 1, max: 7 })
const peers = fc.uniqueArray(peer, { maxLength: 7 })
const singleChange: fc.Arbitrary<ConfChangeSingle> = fc.record({
  type: fc.constantFrom('addVoter', 'addLearner', 'remove', 'update'),
  peer,
})
const changeLists = fc.array(singleChange, { minLength: 1, maxLength: 5 })

function joint(incoming: readonly PeerId[], outgoing: readonly PeerId[]): JointConfig {
  return new JointConfig(new MajorityConfig(incoming), new MajorityConfig(outgoing))
}

function withVoters(voters: readonly PeerId[]): Tracker {
  const conf = { voters, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
  return restoreTracker(new Tracker(LIMITS), conf, 1)
}

test('the committed index is the highest that a majority of both configurations has', async (t) => {
  const indexes = fc.array(fc.integer({ min: 0, max: 20 }), { minLength: 8, maxLength: 8 })
  await fc.assert(
    fc.property(peers, peers, indexes, (incoming, outgoing, acked) => {
      const hasMajority = (ids: readonly PeerId[], index: number): boolean =>
        ids.length === 0 || ids.filter((id) => (acked[id] ?? 0) >= index).length * 2 > ids.length
      let expected = Number.POSITIVE_INFINITY
      if (incoming.length + outgoing.length > 0) {
        expected = 20
        while (
          expected > 0 &&
          !(hasMajority(incoming, expected) && hasMajority(outgoing, expected))
        )
          expected -= 1
      }
      t.is(
        joint(incoming, outgoing).committedIndex((id) => acked[id]),
        expected,
      )
    }),
  )
})

test('the fastest quorum is a majority with the leader, and no other voter is ahead of it', async (t) => {
  const indexes = fc.array(fc.integer({ min: 0, max: 3 }), { minLength: 8, maxLength: 8 })
  const voterLists = fc.uniqueArray(peer, { minLength: 1, maxLength: 7 })
  await fc.assert(
    fc.property(voterLists, peer, indexes, (voters, leader, matches) => {
      const tracker = withVoters(voters)
      const match = (id: PeerId): number => matches[id] ?? 0
      for (const [id, progress] of tracker.entries()) progress.match = match(id)
      const followers = voters.filter((id) => id !== leader)
      const fastest = followers.filter((id) => tracker.isInFastestQuorum(id, leader))
      const others = followers.filter((id) => !fastest.includes(id))
      t.is(fastest.length + Number(voters.includes(leader)), Math.floor(voters.length / 2) + 1)
      t.true(others.every((other) => fastest.every((id) => match(id) >= match(other))))
      t.false(tracker.isInFastestQuorum(8, leader))
    }),
  )
})

test('an election is decided once the outstanding votes cannot change the result', async (t) => {
  const votes = fc.dictionary(fc.constantFrom('1', '2', '3', '4', '5', '6', '7'), fc.boolean())
  await fc.assert(
    fc.property(peers, peers, votes, (incoming, outgoing, ballots) => {
      const cast = new Map(Object.entries(ballots).map(([id, vote]) => [Number(id), vote] as const))
      const winsIfMissingVotesAre = (missing: boolean): boolean =>
        [incoming, outgoing].every(
          (ids) =>
            ids.length === 0 || ids.filter((id) => cast.get(id) ?? missing).length * 2 > ids.length,
        )
      const expected = winsIfMissingVotesAre(false)
        ? 'won'
        : winsIfMissingVotesAre(true)
          ? 'pending'
          : 'lost'
      t.is(joint(incoming, outgoing).voteResult(cast), expected)
    }),
  )
})

test('a joint change yields the same members as applying its steps one by one', async (t) => {
  await fc.assert(
    fc.property(changeLists, (changes) => {
      let stepwise = withVoters([1, 2, 3])
      for (const change of changes) {
        const result = new ConfChanger(stepwise, 1).simple([change])
        if (!result.ok) return
        stepwise = result.tracker
      }
      const entered = new ConfChanger(withVoters([1, 2, 3]), 1).enterJoint(false, changes)
      t.true(entered.ok)
      if (!entered.ok) return
      const left = new ConfChanger(entered.tracker, 1).leaveJoint()
      t.true(left.ok)
      if (left.ok) t.deepEqual(left.tracker.confState(), stepwise.confState())
    }),
  )
})

test('the quorums before and after a configuration change always overlap', async (t) => {
  const subsets = (ids: readonly PeerId[]): PeerId[][] =>
    ids.reduce<PeerId[][]>((sets, id) => [...sets, ...sets.map((set) => [...set, id])], [[]])
  const quorums = (conf: ConfState): PeerId[][] =>
    subsets([...new Set([...conf.voters, ...conf.votersOutgoing])]).filter(
      (set) =>
        joint(conf.voters, conf.votersOutgoing).voteResult(
          new Map(set.map((id) => [id, true] as const)),
        ) === 'won',
    )
  await fc.assert(
    fc.property(changeLists, (changes) => {
      const before = withVoters([1, 2, 3])
      const result = new ConfChanger(before, 1).change({ transition: 'auto', changes })
      if (!result.ok) return
      for (const old of quorums(before.confState()))
        for (const next of quorums(result.tracker.confState()))
          t.true(old.some((id) => next.includes(id)))
    }),
    { numRuns: 50 },
  )
})

test('a configuration survives being stored and restored', async (t) => {
  await fc.assert(
    fc.property(changeLists, fc.boolean(), fc.boolean(), (changes, autoLeave, leave) => {
      const entered = new ConfChanger(withVoters([1, 2, 3]), 1).enterJoint(autoLeave, changes)
      if (!entered.ok) return
      const result = leave ? new ConfChanger(entered.tracker, 1).leaveJoint() : entered
      t.true(result.ok)
      if (!result.ok) return
      const conf = result.tracker.confState()
      const restored = restoreTracker(new Tracker(LIMITS), conf, 1)
      t.deepEqual(restored.confState(), conf)
      t.deepEqual(
        restored.entries().map(([id, { isLearner }]) => [id, isLearner]),
        result.tracker.entries().map(([id, { isLearner }]) => [id, isLearner]),
      )
    }),
  )
})

test('a changer never mutates its input tracker', async (t) => {
  await fc.assert(
    fc.property(changeLists, (changes) => {
      const tracker = withVoters([1, 2, 3])
      const capture = (): unknown => [
        tracker.confState(),
        tracker.entries().map(([id, progress]) => [id, progress.status()]),
      ]
      const before = capture()
      new ConfChanger(tracker, 1).enterJoint(true, changes)
      new ConfChanger(tracker, 1).simple(changes)
      t.deepEqual(capture(), before)
    }),
  )
})

test('configuration changes round-trip, and a leave-joint change encodes as zero bytes', async (t) => {
  const safe = fc.record({
    type: singleChange.map(({ type }) => type),
    peer: fc.maxSafeNat(),
  })
  const change: fc.Arbitrary<ConfChange> = fc
    .record({
      transition: fc.constantFrom('auto' as const, 'implicit' as const, 'explicit' as const),
      changes: fc.array(safe),
      context: fc.uint8Array({ minLength: 1 }),
      hasContext: fc.boolean(),
    })
    .map(({ transition, changes, context, hasContext }) =>
      hasContext ? { transition, changes, context } : { transition, changes },
    )
  await fc.assert(
    fc.property(change, (value) => {
      t.deepEqual(decodeConfChange(encodeConfChange(value)), value)
    }),
  )
  t.is(encodeConfChange({ transition: 'auto', changes: [] }).length, 0)
})

test('decoding a malformed change throws INVALID_ARGUMENT', async (t) => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 30 }), (bytes) => {
      try {
        decodeConfChange(bytes)
      } catch (error) {
        t.true(isRaftError(error, 'INVALID_ARGUMENT'))
      }
    }),
  )
  for (const bytes of [[2, 0, 0], [1], [1, 3, 0], [1, 0, 9], [1, 0, 1, 7, 1], [1, 0, 1, 0]])
    t.throws(() => decodeConfChange(Uint8Array.from(bytes)), { code: 'INVALID_ARGUMENT' })
  const endless = [1, 0, 1, 0, ...Array.from({ length: 12 }, () => 0xff)]
  t.throws(() => decodeConfChange(Uint8Array.from(endless)), { code: 'INVALID_ARGUMENT' })
})

test('the in-flight window fills by message count or bytes, and is freed in order', async (t) => {
  const step = fc.oneof(
    fc.record({ add: fc.integer({ min: 1, max: 400 }) }),
    fc.record({ free: fc.integer({ min: 0, max: 60 }) }),
  )
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const window = new Inflights(10, 1000)
      let oracle: { index: number; bytes: number }[] = []
      let next = 1
      for (const action of steps) {
        if ('free' in action) {
          window.freeTo(action.free)
          oracle = oracle.filter(({ index }) => index > action.free)
        } else if (!window.full) {
          window.add(next, action.add)
          oracle.push({ index: next, bytes: action.add })
          next += 1
        }
        const bytes = oracle.reduce((sum, message) => sum + message.bytes, 0)
        t.is(window.count, oracle.length)
        t.is(window.full, oracle.length >= 10 || bytes >= 1000)
      }
    }),
  )
})

test('entry rows have the bytes that msgpackr writes', async (t) => {
  const edges = [0, 1, 15, 16, 127, 128, 255, 256, 0xffff, 0x1_0000]
  const entry = fc.record({
    index: fc.constant(1),
    term: fc.constantFrom(...edges, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER),
    type: fc.constantFrom(...ENTRY_TYPES),
    data: fc.constantFrom(...edges).map((length) => new Uint8Array(length).fill(length + 1)),
  })
  const check = (entries: readonly Entry[]): void => {
    const rows = entries.map(({ term, type, data }) => [term, ENTRY_TYPES.indexOf(type), data])
    const bytes = withEntryRows(pack([7, []]), entries, 3).subarray(3)
    t.true(bytes.equals(pack([7, rows])))
  }
  await fc.assert(fc.property(fc.array(entry), check))
  const empty: Entry = { index: 1, term: 1, type: 'normal', data: new Uint8Array() }
  for (const length of edges) check(Array.from({ length }, () => empty))
})
