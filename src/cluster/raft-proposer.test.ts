/* Tests that proposals are forwarded, retried with one request ID, and get one definite result. */
import test from 'ava'
import { SwarmError, type ErrorCode } from '../base/errors.ts'
import { seededRandom } from '../base/random.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { decodeTransaction, encodeTransaction, readFormatByte } from '../store/codec.ts'
import { fields, identifier } from '../store/transactions/shape.ts'
import { FIRST_FORMAT, LATEST_FORMAT } from '../store/format.ts'
import { POLICY_ID } from '../store/tables/policy.ts'
import { Store } from '../store/store.ts'
import type { StoredObject, TableDefinition } from '../store/table-definition.ts'
import { TABLES, type TableName } from '../store/tables.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  violationAction,
} from '../store/testing/fixtures.ts'
import type { Action, TransactionResult } from '../store/transactions/transaction.ts'
import { raiseFormat } from './upgrade/format-switch.ts'
import { PROPOSE_TIMEOUT_MS } from './limits.ts'
import { RaftProposer, type ProposerRaft } from './raft-proposer.ts'
import {
  REPORT_BURST_BYTES,
  REPORT_BYTES_PER_SECOND,
  VIOLATION_REPORTS,
} from './roles/report-rate.ts'
import { fakeRequest } from '../base/testing/mesh-methods.ts'
import { guarded } from '../base/mesh-method.ts'

/** A table that requires format 2. */
const lamps: TableDefinition<StoredObject> = {
  since: 2,
  indexes: {},
  shape: fields({ id: identifier }),
}
const tables = { ...TABLES, lamps }

type Handler = (body: unknown, from: string) => Promise<unknown>
/** The outcome of one attempt: an error, no reply, or an applied entry. */
type Outcome = ErrorCode | 'silence' | 'applied'

/** A node with a proposer. Attempts get the given outcomes in order, and the last one repeats. */
class TestNode {
  readonly store = new Store(tables)
  /** The format of each proposed entry. */
  readonly formats: number[] = []
  readonly clock = new SimulatedClock()
  readonly attempts: { readonly at: string; readonly requestId: string }[] = []
  readonly proposer: RaftProposer
  readonly raft: ProposerRaft & { leader: string | undefined }
  /** If true, applied entries do not appear in this node's store. */
  isBehind = false
  handler: Handler | undefined
  #outcomes: readonly Outcome[]

  constructor(leader: string | undefined, outcomes: readonly Outcome[] = ['applied']) {
    this.#outcomes = outcomes
    this.raft = {
      leader,
      apply: async (data, options) => {
        const response = await this.#attempt('here', data, options?.signal)
        return { index: response.index, term: 1, response }
      },
    }
    const mesh: Pick<Mesh, 'handle' | 'request'> = {
      handle: (method, handler) => {
        this.handler = guarded(method, () => false, handler)
      },
      request: fakeRequest((to, _name, body, signal) =>
        this.#attempt(to, body as Uint8Array, signal),
      ),
    }
    const { raft, store, clock } = this
    const formats = { lacking: () => ['n2 (runs Skein 0.1.0)', 'n3 (is offline)'] }
    const components = { raft, mesh, store, formats, tables, clock, random: seededRandom(1) }
    this.proposer = new RaftProposer(components, 'a')
  }

  async #attempt(at: string, data: Uint8Array, signal?: AbortSignal): Promise<TransactionResult> {
    const transaction = decodeTransaction(data, tables)
    this.formats.push(readFormatByte(data))
    this.attempts.push({ at, requestId: transaction.requestId })
    const [outcome = 'applied', ...rest] = this.#outcomes
    if (rest.length > 0) this.#outcomes = rest
    if (outcome === 'silence') await hangUntilAborted(signal)
    if (outcome !== 'applied' && outcome !== 'silence')
      throw new SwarmError(outcome, `test: ${outcome}`)
    if (this.isBehind) return { ok: true, index: this.store.index + 1 }
    return this.store.applyTransaction(transaction, this.store.index + 1, readFormatByte(data))
  }
}

function hangUntilAborted(signal: AbortSignal | undefined): Promise<never> {
  return new Promise((_resolve, reject) => {
    signal?.addEventListener('abort', () => reject(new SwarmError('ABORTED', 'test: aborted')))
  })
}

test('a proposal that needs a newer format is rejected, naming the blocking nodes', async (t) => {
  const node = new TestNode('a')
  await node.proposer.propose([
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
  ])
  const lamp = { type: 'create', table: 'lamps', object: { id: 'lamp' } } as unknown as Action
  await t.throwsAsync(node.proposer.propose([lamp]), {
    code: 'FAILED_PRECONDITION',
    message:
      'this needs Skein 0.2.0 or later on every node: n2 (runs Skein 0.1.0), n3 (is offline); upgrade them, ' +
      'or continue without them: skein swarm upgrade --force',
  })
  await t.throwsAsync(node.proposer.propose([], { minimumFormat: 2 }), {
    message: /every node: n2 /,
  })
  t.is(node.attempts.length, 1)
  await node.proposer.propose([raiseFormat('cluster', 2)])
  await node.proposer.propose([lamp])
  t.deepEqual(node.formats, [1, 2, 2])
  t.truthy(node.store.get('lamps' as TableName, 'lamp'))
})

test('the origin is recorded once the format allows it, and must name the sending node', async (t) => {
  const node = new TestNode('a')
  const origin = { user: 'ann', nodeId: 'm', command: 'node update' }
  await node.proposer.propose([
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
  ])
  const spec = { Role: 'manager', Availability: 'active' } as const
  const manager: Action = { type: 'create', table: 'nodes', object: nodeDraft('m', { spec }) }
  await node.proposer.propose([manager], { origin })
  t.deepEqual(node.store.audit(), [])
  await node.proposer.propose([raiseFormat('cluster')])
  await node.proposer.propose([createNode('x')], { origin })
  t.like(node.store.audit(), [{ ...origin, nodeName: 'host-m' }])

  const forward = async (from: string): Promise<unknown> => {
    const transaction = { requestId: from, at: FIXTURE_TIME, actions: [createNode('y')], origin }
    return await node.handler?.(encodeTransaction(transaction, { format: 2 }), from)
  }
  await t.throwsAsync(forward('x'), { code: 'PERMISSION_DENIED', message: /an invalid origin/ })
  t.like(await forward('m'), { ok: true })
  t.is(node.store.audit().length, 2)
})

function createNode(id: string): Action {
  return { type: 'create', table: 'nodes', object: nodeDraft(id) }
}

test('the leader proposes to its own log, and other nodes forward to the leader', async (t) => {
  const leader = new TestNode('a')
  t.deepEqual(await leader.proposer.propose([createNode('x')]), { index: 1 })
  t.is(leader.attempts[0]?.at, 'here')
  const follower = new TestNode('b')
  await follower.proposer.propose([createNode('x')])
  t.is(follower.attempts[0]?.at, 'b')
  t.truthy(follower.store.get('nodes', 'x'))
})

test('an unanswered attempt is retried with the same request ID', async (t) => {
  const node = new TestNode('b', ['NOT_LEADER', 'UNAVAILABLE', 'TIMED_OUT', 'applied'])
  const proposal = node.proposer.propose([createNode('x')])
  await node.clock.advance(10)
  node.raft.leader = 'c'
  await node.clock.advance(1_000)
  t.deepEqual(await proposal, { index: 1 })
  t.deepEqual(
    node.attempts.map(({ at }) => at),
    ['b', 'c', 'c', 'c'],
  )
  t.is(new Set(node.attempts.map(({ requestId }) => requestId)).size, 1)
})

test('the caller’s request ID is used, and separate proposals get different IDs', async (t) => {
  const node = new TestNode('a')
  await node.proposer.propose([createNode('x')], { requestId: 'given' })
  await node.proposer.propose([createNode('y')])
  await node.proposer.propose([createNode('z')])
  const ids = node.attempts.map(({ requestId }) => requestId)
  t.is(ids[0], 'given')
  t.is(new Set(ids).size, 3)
})

test('a proposal that is applied twice returns the first result', async (t) => {
  const node = new TestNode('a')
  const first = await node.proposer.propose([createNode('x')], { requestId: 'r' })
  t.deepEqual(await node.proposer.propose([createNode('x')], { requestId: 'r' }), first)
})

test('a rejected transaction and other errors are reported immediately', async (t) => {
  const node = new TestNode('a', ['applied', 'applied', 'PERMISSION_DENIED'])
  await node.proposer.propose([createNode('x')])
  await t.throwsAsync(node.proposer.propose([createNode('x')]), { code: 'ALREADY_EXISTS' })
  await t.throwsAsync(node.proposer.propose([createNode('y')]), { code: 'PERMISSION_DENIED' })
  t.is(node.attempts.length, 3)
  t.is(node.clock.pendingTimers, 0)
})

test('without a leader no attempt is made, and the error explains why', async (t) => {
  const node = new TestNode(undefined)
  const proposal = t.throwsAsync(node.proposer.propose([createNode('x')]), {
    code: 'NO_LEADER',
    message: /^The swarm does not have a leader\..*more than half of the managers are online/,
  })
  await node.clock.advance(PROPOSE_TIMEOUT_MS + 100)
  await proposal
  t.is(node.attempts.length, 0)
  t.is(node.clock.pendingTimers, 0)
})

test('a proposal fails with NO_LEADER after NOT_LEADER replies, TIMED_OUT after no reply', async (t) => {
  for (const [outcome, code, message] of [
    ['NOT_LEADER', 'NO_LEADER', /does not have a leader/],
    ['TIMED_OUT', 'TIMED_OUT', /^proposal: no answer from the leader; it may still take effect$/],
    ['UNAVAILABLE', 'TIMED_OUT', /may still take effect/],
  ] as const) {
    const node = new TestNode('b', [outcome])
    const proposal = t.throwsAsync(node.proposer.propose([createNode('x')]), { code, message })
    await node.clock.advance(PROPOSE_TIMEOUT_MS + 100)
    const error = await proposal
    t.like(error.cause, { code: outcome })
    t.true(node.attempts.length > 10)
  }
})

test('a committed write that this node does not apply in time fails with TIMED_OUT', async (t) => {
  const node = new TestNode('b')
  node.isBehind = true
  const proposal = t.throwsAsync(node.proposer.propose([createNode('x')]), {
    code: 'TIMED_OUT',
    message: /^proposal: took effect, but this node has not caught up/,
  })
  await node.clock.advance(PROPOSE_TIMEOUT_MS + 100)
  await proposal
  t.is(node.clock.pendingTimers, 0)
})

test('a proposal resolves when its effect is in this node’s store', async (t) => {
  const node = new TestNode('b')
  node.isBehind = true
  const proposal = node.proposer.propose([createNode('x')])
  await node.clock.advance(1)
  const transaction = { requestId: 'r', at: FIXTURE_TIME, actions: [createNode('x')] }
  node.store.applyTransaction(transaction, 1)
  t.deepEqual(await proposal, { index: 1 })
})

test('closing fails pending and future proposals with SHUTTING_DOWN', async (t) => {
  for (const node of [new TestNode(undefined), new TestNode('a', ['silence']), new TestNode('b')]) {
    node.isBehind = true
    const waiting = t.throwsAsync(node.proposer.propose([createNode('x')]), {
      code: 'SHUTTING_DOWN',
    })
    await node.clock.advance(1)
    node.proposer.close()
    await waiting
    await t.throwsAsync(node.proposer.propose([createNode('y')]), { code: 'SHUTTING_DOWN' })
    t.is(node.clock.pendingTimers, 0)
  }
})

test('a caller that cancels gets ABORTED, whatever the abort reason', async (t) => {
  for (const leader of [undefined, 'a']) {
    const node = new TestNode(leader, ['silence'])
    const caller = new AbortController()
    const options = { signal: caller.signal }
    const waiting = t.throwsAsync(node.proposer.propose([createNode('x')], options), {
      code: 'ABORTED',
    })
    await node.clock.advance(1)
    caller.abort(new DOMException('late', 'TimeoutError'))
    t.is((await waiting).cause, caller.signal.reason)
  }
})

test('a forwarded proposal is checked by the leader before it enters the log', async (t) => {
  const node = new TestNode('a')
  const body = encodeTransaction({ requestId: 'r', at: FIXTURE_TIME, actions: [createNode('x')] })
  const forward = (data: unknown, from: string) => node.handler?.(data, from) ?? Promise.resolve()
  await t.throwsAsync(forward(body, 'stranger'), { code: 'PERMISSION_DENIED' })
  await node.proposer.propose([createNode('worker')])
  await t.throwsAsync(forward(body, 'worker'), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(forward('text', 'worker'), { code: 'INVALID_ARGUMENT' })
  const manager = nodeDraft('boss', { spec: { Role: 'manager', Availability: 'active' } })
  await node.proposer.propose([{ type: 'create', table: 'nodes', object: manager }])
  t.deepEqual(await forward(body, 'boss'), { ok: true, index: 3 })
  node.raft.leader = 'b'
  await t.throwsAsync(forward(body, 'boss'), { code: 'NOT_LEADER' })
})

test('a worker that floods the leader is rate-limited without affecting other workers', async (t) => {
  const node = new TestNode('a')
  await node.proposer.propose([
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
  ])
  for (const id of ['busy', 'calm']) await node.proposer.propose([createNode(id)])
  const { description, addresses, advertiseHost } = nodeDraft('busy')
  const engineLabels = { text: 'x'.repeat(60_000) }
  const report = async (id: string, requestId: string): Promise<string> => {
    const reported = { description: { ...description, engineLabels }, addresses, advertiseHost }
    const action: Action = { type: 'observeNode', id, ...reported }
    const body = encodeTransaction({ requestId, at: FIXTURE_TIME, actions: [action] })
    try {
      await node.handler?.(body, id)
      return 'accepted'
    } catch (error) {
      return error instanceof SwarmError ? error.code : 'other'
    }
  }
  const countAccepted = async (id: string, times: number): Promise<number> => {
    const results: string[] = []
    for (let time = 0; time < times; time += 1) results.push(await report(id, `${id}${time}`))
    t.true(results.every((result) => ['accepted', 'RESOURCE_EXHAUSTED'].includes(result)))
    return results.filter((result) => result === 'accepted').length
  }
  t.is(await countAccepted('busy', 200), 200, 'there is no limit without the reportLimits feature')
  await node.proposer.propose([raiseFormat('cluster')])
  t.is(await countAccepted('busy', 200), Math.floor(REPORT_BURST_BYTES / 60_400))
  t.is(await countAccepted('calm', 20), 20)
  await node.clock.advance(10_000)
  const refilled = (10 * REPORT_BYTES_PER_SECOND) / 60_400
  t.true(Math.abs((await countAccepted('busy', 200)) - refilled) <= 1)
})

test('a worker may report policy violations only for itself, and only at a low rate', async (t) => {
  const node = new TestNode('a')
  await node.proposer.propose([
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
  ])
  await node.proposer.propose([createNode('w'), createNode('x')])
  await node.proposer.propose([raiseFormat('cluster')])
  let requests = 0
  const forward = async (from: string, action: Action): Promise<unknown> => {
    const transaction = { requestId: `r${(requests += 1)}`, at: FIXTURE_TIME, actions: [action] }
    return await node.handler?.(encodeTransaction(transaction, { format: LATEST_FORMAT }), from)
  }
  await t.throwsAsync(forward('w', violationAction('x')), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(forward('w', violationAction('w', 'n'.repeat(500))), { message: /too long/ })
  const removal = { type: 'remove', table: 'policies', id: POLICY_ID } as const
  await t.throwsAsync(forward('w', removal), { code: 'PERMISSION_DENIED' })
  for (let count = 0; count < VIOLATION_REPORTS.burst; count += 1) {
    await forward('w', violationAction('w'))
  }
  await t.throwsAsync(forward('w', violationAction('w')), { code: 'RESOURCE_EXHAUSTED' })
  t.like(await forward('x', violationAction('x')), { ok: true })
  t.is(node.store.audit().length, VIOLATION_REPORTS.burst + 1)
})
