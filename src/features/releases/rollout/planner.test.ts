/** Tests the decisions of a rollout, one situation at a time. */
import test from 'ava'
import { digestsToKeep, attemptLimitMs } from '../../../store/tables/release-rollout.ts'
import { rolloutDraft } from '../../../store/testing/fixtures.ts'
import type { NodeStatus } from '../methods.ts'
import { FETCH_STALL_MS, nodeProgress, type NodeFacts, type Rollout } from './node-phase.ts'
import { FETCH_HEAD_START_MS, LEADERSHIP_TRANSFERS_MAX, SWITCH_IN_TRANSIT_MS } from './planner.ts'
import { nextStep, upgradeOrder } from './planner.ts'
import type { Situation, Step } from './planner.ts'
import { afterRequest } from './requests.ts'

const DIGEST = `sha256:${'a'.repeat(64)}` as const
const FETCH = { version: '0.4.0', digest: DIGEST, state: 'ready', fraction: 1 } as const
const OLD: NodeStatus = { version: '0.3.0', architecture: 'x64', stored: [] }
const LIMIT_MS = attemptLimitMs(rolloutDraft())

type Facts = Partial<NodeFacts>

const READY: Facts = { status: { ...OLD, fetch: FETCH } }
const FETCHING: Facts = {
  status: { ...OLD, fetch: { ...FETCH, state: 'fetching', fraction: 0.5 } },
}
const UPGRADED: Facts = { status: { ...OLD, version: '0.4.0' } }
const UNLINKED: Facts = { isLinked: false, canVote: false }
const OFFLINE: Facts = { ...UNLINKED, isDown: true }

function tried(state: 'running' | 'confirmed' | 'rolled-back', fields: object = {}): Facts {
  const trial = { attemptId: 'a', version: '0.4.0', previousVersion: '0.3.0', state, ...fields }
  return { status: { ...OLD, version: state === 'rolled-back' ? '0.3.0' : '0.4.0', trial } }
}

function attemptOf(nodeId: string, fields: Partial<Rollout> = {}): Partial<Rollout> {
  return { turn: { nodeId, attemptId: 'a' }, ...fields }
}

/** Nodes whose names start with `m` are voters, and `m1` is the leader. */
function situation(
  facts: Readonly<Record<string, Facts>>,
  fields: Partial<Rollout> = {},
  rest: Partial<Situation> = {},
): Situation {
  const rollout = rolloutDraft(fields)
  const nodes = Object.entries(facts).map(([id, own]) => {
    const isVoter = id.startsWith('m')
    const role = { isManager: isVoter, isVoter, canVote: isVoter }
    const link = { isLinked: true, isDown: false, isBehind: false }
    const idle = { recordedVersion: '0.3.0', load: 0, busyMs: 0, stalledMs: 0 }
    return nodeProgress(rollout, { id, name: id, ...role, ...link, ...idle, ...own })
  })
  const calm = { attemptAgeMs: 0, areVotersChanging: false, trustProblem: undefined }
  return { rollout, nodes, leaderId: 'm1', ...calm, ...rest }
}

function describe(step: Step): string {
  if (step.type === 'stop') return `stop: ${step.failure.reason}`
  if (step.type === 'wait') return step.reason || 'wait'
  return 'nodeId' in step ? `${step.type} ${step.nodeId}` : step.type
}

function decide(...input: Parameters<typeof situation>): string {
  return describe(nextStep(situation(...input)))
}

test('the idlest worker goes first, then the managers, the leader and the other workers', (t) => {
  const busy = { ...READY, load: 5 }
  const nodes = { m1: READY, m2: busy, m3: READY, w1: busy, w2: READY, w3: busy }
  t.deepEqual(
    upgradeOrder(situation(nodes)).map(({ id }) => id),
    ['w2', 'm3', 'm2', 'm1', 'w1', 'w3'],
  )
  t.is(decide(nodes), 'beginAttempt w2')
  t.is(decide({ ...nodes, w2: UPGRADED }), 'beginAttempt m3')
  t.is(decide({ m1: READY, m2: READY, m3: READY }), 'beginAttempt m2')
})

test('the first attempt waits for the fetches, but not for a very slow one', (t) => {
  t.is(decide({ m1: READY, w1: READY, w2: FETCHING }), 'waiting for w2 to fetch the release')
  const slow = { ...FETCHING, busyMs: FETCH_HEAD_START_MS }
  t.is(decide({ m1: READY, w1: slow, w2: READY }), 'beginAttempt w2')
  t.is(decide({ m1: READY, w1: slow }), 'beginAttempt m1')
  t.is(decide({ m1: UPGRADED, w1: slow }), 'waiting for w1 to fetch the release')
  t.is(decide({ m1: UPGRADED, w1: { ...slow, stalledMs: FETCH_STALL_MS + 1 } }), 'succeed')
})

test('the other workers wait until the release has run on the managers', (t) => {
  const step = decide({ m1: FETCHING, w1: UPGRADED, w2: READY })
  t.is(step, 'waiting for m1 to fetch the release')
})

test('a voter restarts only while the others are a healthy majority', (t) => {
  const obstacle = 'restarting m2 would lose the quorum; bring back or demote'
  t.is(decide({ m1: READY, m2: READY, m3: OFFLINE }), `${obstacle} m3`)
  t.is(decide({ m1: READY, m2: READY, m3: { ...READY, canVote: false } }), `${obstacle} m3`)
  t.is(decide({ m1: READY, m2: READY, m3: READY, m4: OFFLINE }), `${obstacle} m4`)
  const five = { m1: READY, m2: READY, m3: READY, m4: READY, m5: OFFLINE }
  t.is(decide(five), 'beginAttempt m2')
  t.is(decide({ ...five, m4: OFFLINE }), `${obstacle} m4 and m5`)
  t.is(decide(five, {}, { areVotersChanging: true }), 'the set of managers is changing')
  t.is(decide({ m1: READY, m2: READY, m3: OFFLINE, w1: READY }), 'beginAttempt w1')
})

test('one or two managers are upgraded although the quorum is briefly lost', (t) => {
  t.is(decide({ m1: READY }), 'beginAttempt m1')
  t.is(decide({ m1: READY, m2: READY }), 'beginAttempt m2')
})

test('the leader transfers leadership first, and stops if the new release cannot lead', (t) => {
  const nodes = { m1: READY, m2: UPGRADED, m3: UPGRADED }
  t.is(decide(nodes), 'transferLeadership m2')
  t.regex(
    decide(nodes, { handovers: LEADERSHIP_TRANSFERS_MAX }),
    /^stop: no upgraded manager has stayed/,
  )
  t.is(decide(nodes, { handovers: 1 }, { leaderId: 'm2' }), 'beginAttempt m1')
})

test('no attempt begins while a node is, or may be, on trial', (t) => {
  t.is(decide({ m1: READY, w1: tried('running') }), 'waiting for w1 to finish a trial')
  t.is(decide({ m1: READY, w1: { recordedVersion: '0.4.0' } }), 'waiting for w1 to answer')
  t.is(decide({ m1: READY, w1: UNLINKED }), 'waiting for w1 to answer')
  t.is(decide({ m1: READY, w1: { ...tried('running'), busyMs: LIMIT_MS + 1 } }), 'beginAttempt m1')
})

test('an attempt ends with the outcome of its own trial', (t) => {
  const outcome = (w1: Facts): string => decide({ m1: READY, w1 }, attemptOf('w1'))
  t.is(outcome(READY), 'switch w1')
  t.is(outcome(UNLINKED), 'wait')
  t.is(outcome(tried('running')), 'wait')
  t.is(outcome(tried('confirmed')), 'endAttempt')
  const rolledBack = tried('rolled-back', { reason: 'exit code 1' })
  t.is(outcome(rolledBack), 'stop: w1 rolled back to 0.3.0: exit code 1')
  const earlier = tried('rolled-back', { attemptId: 'earlier' }).status ?? OLD
  t.is(outcome({ status: { ...earlier, fetch: FETCH } }), 'switch w1')
  t.is(outcome({ ...READY, problem: 'disk full' }), 'stop: w1 did not switch: disk full')
  const confirmed = tried('confirmed').status ?? OLD
  t.regex(outcome({ status: { ...confirmed, version: '0.3.0' } }), /^stop: w1 runs 0.3.0 after/)
  t.is(outcome({ status: OLD }), 'endAttempt', 'the node has lost the release')
  t.is(decide({ m1: READY }, attemptOf('removed')), 'endAttempt')
})

test('a reason from a worker is stored as one short, printable line', (t) => {
  const w1 = tried('rolled-back', { reason: `\u001B[2J\n${'x'.repeat(900)}` })
  t.regex(decide({ m1: READY, w1 }, attemptOf('w1')), /^stop: [ -~]{400,499}…$/)
})

test('a node that vanishes stops the rollout, which resumes if it returns upgraded', (t) => {
  const late = { attemptAgeMs: LIMIT_MS + 1 }
  const step = nextStep(situation({ m1: READY, w1: UNLINKED }, attemptOf('w1'), late))
  const failure = { nodeId: 'w1', isMissing: true, reason: 'w1 did not come back within 180 s' }
  t.deepEqual(step, { type: 'stop', failure, endsAttempt: true })
  const stopped = (w1: Facts): string => decide({ m1: READY, w1 }, { state: 'stopped', failure })
  t.is(stopped({ ...OFFLINE, recordedVersion: '0.4.0' }), 'idle')
  t.is(stopped(tried('running')), 'idle')
  t.is(stopped(tried('rolled-back')), 'idle')
  t.is(stopped(tried('confirmed')), 'resume')
})

test('a rollout that a rollback stopped ends once every node is upgraded by hand', (t) => {
  const fields = { state: 'stopped', failure: { nodeId: 'w1', reason: 'rolled back' } } as const
  t.is(decide({ m1: READY, w1: UPGRADED }, fields), 'idle')
  t.is(decide({ m1: UPGRADED, w1: { recordedVersion: '0.4.0' } }, fields), 'idle')
  t.is(decide({ m1: UPGRADED, w1: UPGRADED }, fields), 'resume')
})

test('a voter’s attempt is not used if another manager has failed since it began', (t) => {
  const nodes = { m1: READY, m2: READY, m3: UNLINKED }
  t.regex(decide(nodes, attemptOf('m2')), /would lose the quorum/)
  t.is(decide(nodes, attemptOf('m2'), { attemptAgeMs: SWITCH_IN_TRANSIT_MS + 1 }), 'endAttempt')
})

test('nodes that are offline, skipped or cannot be upgraded do not block success', (t) => {
  const nodes = {
    m1: UPGRADED,
    w1: OFFLINE,
    w2: { status: { ...OLD, obstacle: 'installed with npm' } },
    w3: { status: { ...OLD, architecture: 'arm64' } },
    w4: { status: { ...OLD, architecture: 'constructor' } },
    w5: READY,
    w6: { problem: 'it does not answer' },
  }
  const input = situation(nodes, { skipped: ['w5'] })
  t.is(nextStep(input).type, 'succeed')
  t.is(
    input.nodes.map(({ phase }) => phase).join(' '),
    'upgraded offline blocked blocked blocked skipped blocked',
  )
  t.regex(input.nodes[3]?.detail ?? '', /no executable for linux-arm64.*skein machine upgrade/)
})

test('after success, a node that returns is upgraded even if it cannot read the log', (t) => {
  const done = { state: 'succeeded' } as const
  t.is(decide({ m1: UPGRADED, w1: OFFLINE }, done), 'idle')
  const behind = { isDown: true, isBehind: true, recordedVersion: '0.4.0' }
  t.is(decide({ m1: UPGRADED, w1: behind }, done), 'waiting for w1 to answer')
  t.is(decide({ m1: UPGRADED, w1: { ...READY, ...behind } }, done), 'beginAttempt w1')
})

test('revoking or cancelling starts no further trial, but awaits the current one', (t) => {
  const revoked = { trustProblem: 'revoked' }
  const nodes = { m1: READY, w1: tried('running') }
  t.deepEqual(nextStep(situation(nodes, attemptOf('w1'), revoked)), {
    type: 'stop',
    failure: { reason: 'revoked' },
    endsAttempt: false,
  })
  t.is(decide({ m1: UPGRADED }, { state: 'succeeded' }, revoked), 'idle')
  t.is(decide({ m1: UPGRADED, w1: READY }, { state: 'succeeded' }, revoked), 'stop: revoked')
  const cancelled = attemptOf('w1', { state: 'cancelled' })
  t.is(decide(nodes, cancelled), 'wait')
  t.is(decide({ m1: READY, w1: READY }, cancelled), 'endAttempt')
  t.is(decide({ m1: READY, w1: tried('rolled-back') }, cancelled), 'endAttempt')
  t.is(decide({ m1: READY, w1: READY }, { state: 'cancelled' }), 'idle')
})

const SAME = { Version: '0.4.0', Digests: { x64: DIGEST } }
const NEXT = { Version: '0.4.1', Digests: { x64: DIGEST } }
const STOPPED = rolloutDraft({ state: 'stopped', failure: { reason: 'rolled back' } })

test('requesting the same release again changes nothing, and does not retry', (t) => {
  for (const current of [rolloutDraft(), rolloutDraft({ state: 'succeeded' }), STOPPED])
    t.deepEqual(afterRequest(current, { Release: SAME }), current)
  t.deepEqual(
    afterRequest(STOPPED, { Retry: true, Skip: ['w1'] }),
    rolloutDraft({ skipped: ['w1'] }),
  )
  const more = afterRequest(rolloutDraft(), { Release: { ...SAME, Digests: { arm64: 'other' } } })
  t.deepEqual(more.digests, { x64: DIGEST, arm64: 'other' })
})

test('another release replaces a rollout only when no node can be on trial', (t) => {
  t.like(afterRequest(STOPPED, { Release: NEXT }), { version: '0.4.1', failure: undefined })
  t.throws(() => afterRequest(rolloutDraft(), { Release: NEXT }), { message: /--cancel$/ })
  const cancelled = rolloutDraft(attemptOf('w1', { state: 'cancelled' }))
  t.throws(() => afterRequest(cancelled, { Release: SAME }), { message: /still trying/ })
  t.throws(() => afterRequest(cancelled, { Retry: true }), { code: 'NOT_FOUND' })
})

test('a trial timeout that no daemon could meet is refused', (t) => {
  for (const times of [{ TrialTimeoutMs: 12_000 }, { MonitorMs: 240_000 }, { MonitorMs: -1 }]) {
    t.throws(() => afterRequest(undefined, { Release: SAME, ...times }), {
      code: 'INVALID_ARGUMENT',
    })
  }
})

test('a manager keeps the executables until it cancels or outgrows the rollout', (t) => {
  const rollout = rolloutDraft({ state: 'succeeded' })
  for (const version of ['0.3.0', '0.4.0']) t.deepEqual(digestsToKeep(rollout, version), [DIGEST])
  t.deepEqual(digestsToKeep(rollout, '0.4.1'), [])
  t.deepEqual(digestsToKeep({ ...rollout, state: 'cancelled' }, '0.3.0'), [])
})

test('the version that a missing node reported on trial does not count', (t) => {
  const nodes = { w1: { ...OFFLINE, recordedVersion: '0.4.0' } }
  t.like(situation(nodes).nodes, [{ phase: 'upgraded' }])
  t.like(situation(nodes, { unconfirmed: ['w1'] }).nodes, [{ phase: 'offline' }])
})
