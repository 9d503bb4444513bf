/** Runs the leader's loop against a real store and simulated nodes, on a manual clock. */
import test from 'ava'
import { defined } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { suspendingRollout } from '../../../cluster/upgrade/suspension.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { PeerState } from '../../../mesh/interfaces.ts'
import { ROLLOUT_ID } from '../../../store/tables/release-rollout.ts'
import { clusterDraft, nodeDraft, rolloutDraft, writeTo } from '../../../store/testing/fixtures.ts'
import { Replica, create } from '../../../store/testing/replica.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import type { NodeStatus } from '../methods.ts'
import type { RolloutComponents, RolloutMember } from './interfaces.ts'
import { RolloutLoop } from './rollout-loop.ts'
import type { LoopHandle } from '../../../store/loops/loop.ts'
import { FakeLeadership, testLoops } from '../../../store/testing/loops.ts'
import { rolloutLoop } from '../feature.ts'

const DIGEST = `sha256:${'a'.repeat(64)}` as const
const FETCH = { version: '0.4.0', digest: DIGEST, state: 'ready', fraction: 1 } as const
const OLD: NodeStatus = { version: '0.3.0', architecture: 'x64', stored: [] }

/** How a node deviates from a successful upgrade. */
type Fault = 'rolls back' | 'vanishes' | 'is silent' | 'is stopping' | 'is full' | 'forgets'

/** Nodes whose names start with `m` are voters. */
class SimulatedSwarm implements AsyncDisposable {
  readonly clock = new ManualClock()
  readonly store = new Replica().store
  readonly faults = new Map<string, Fault>()
  /** The nodes in the order of their trials, and the most trials at any one time. */
  readonly trials: string[] = []
  mostTrials = 0
  writes = 0
  readonly #statuses = new Map<string, NodeStatus>()
  readonly #unlinked = new Set<string>()
  readonly #listeners = new Set<(peer: PeerState) => void>()
  readonly #random = seededRandom(1)
  readonly #leadership = new FakeLeadership()
  readonly #loops = testLoops({ store: this.store, clock: this.clock, raft: this.#leadership })
  readonly #voters: readonly string[]
  readonly #loop: LoopHandle<RolloutLoop>
  #leader = 'm1'

  constructor(ids: readonly string[]) {
    this.#voters = ids.filter((id) => id.startsWith('m'))
    for (const id of ids) this.#statuses.set(id, OLD)
    writeTo(
      this.store,
      { type: 'create', table: 'cluster', object: clusterDraft() },
      ...ids.map((id) => create.node(nodeDraft(id))),
    )
    writeTo(this.store, { type: 'create', table: 'releaseRollouts', object: rolloutDraft() })
    const base = { clock: this.clock, random: this.#random, log: silentLogger }
    const loop = rolloutLoop(this.#member(), (context) => {
      const components = { ...base, member: this.#member(), releases: this.#releases() }
      return new RolloutLoop(components, context, () => undefined)
    })
    this.#loop = this.#loops.add(loop)
  }

  get rollout() {
    return defined(this.store.get('releaseRollouts', ROLLOUT_ID), 'the rollout')
  }

  detailOf(nodeId: string): string | undefined {
    return this.#loop.body?.progress()?.Nodes.find(({ ID }) => ID === nodeId)?.Detail
  }

  /** Changes the rollout, as an operator's request would. */
  request(state: 'succeeded' | 'cancelled'): void {
    const { meta, failure: _failure, ...rest } = this.rollout
    const object = { ...rest, state }
    writeTo(this.store, { type: 'update', table: 'releaseRollouts', object, version: meta.version })
  }

  /** Brings back a node that vanished, with the old release. */
  bringBack(nodeId: string): void {
    this.faults.delete(nodeId)
    this.#statuses.set(nodeId, OLD)
    this.#setLink(nodeId, true)
  }

  /** Starts a new term, with a loop that remembers nothing. */
  elect(nodeId = this.#voters.find((id) => id !== this.#leader && !this.#unlinked.has(id))): void {
    this.#leader = defined(nodeId, 'a voter that is up')
    this.#leadership.become('leader')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loops[Symbol.asyncDispose]()
  }

  #peer(nodeId: string): PeerState {
    return { nodeId, reachable: !this.#unlinked.has(nodeId), sinceMs: 0, link: 'up' }
  }

  #setLink(nodeId: string, isUp: boolean): void {
    if (isUp) this.#unlinked.delete(nodeId)
    else this.#unlinked.add(nodeId)
    for (const listener of this.#listeners) listener(this.#peer(nodeId))
  }

  #member(): RolloutMember {
    const servers = this.#voters.map((id) => ({ id, address: id, suffrage: 'voter' }))
    const raft = {
      leader: this.#leader,
      configuration: { servers, joint: false },
      progressOf: () => ({ behind: 0, recentActive: true, mode: 'replicate' }),
      transferLeadership: async (to: string) => this.elect(to),
    }
    const propose = async (actions: readonly Action[]) => {
      this.writes += 1
      writeTo(this.store, ...actions)
      return { index: this.store.index }
    }
    return {
      nodeId: this.#leader,
      store: this.store,
      proposer: { propose },
      raft: raft as unknown as RolloutMember['raft'],
      formats: { isBehind: () => false, lacking: () => [] },
      mesh: {
        peer: (id) => this.#peer(id),
        request: async (id: string) => this.#status(id) as never,
        onPeer: (listener) => {
          this.#listeners.add(listener)
          return () => this.#listeners.delete(listener)
        },
      },
    }
  }

  #status(id: string, change: Partial<NodeStatus> = {}): NodeStatus {
    if (this.#unlinked.has(id) || this.faults.get(id) === 'is silent')
      throw new SwarmError('TIMED_OUT', 'no response')
    if (this.faults.get(id) === 'is stopping') throw new SwarmError('NOT_SWARM_MEMBER', 'stopping')
    const status = { ...this.#statuses.get(id), ...change } as NodeStatus
    this.#statuses.set(id, status)
    return status
  }

  #releases(): RolloutComponents['releases'] {
    const failed = { ...FETCH, state: 'failed', error: 'the disk is full' } as const
    return {
      has: async () => true,
      status: async (id) => this.#status(id),
      prepare: async (id) =>
        this.#status(id, { fetch: this.faults.get(id) === 'is full' ? failed : FETCH }),
      switchTo: async (id, _release, { attemptId }) => {
        if (this.faults.get(id) === 'forgets') return this.#status(id, { fetch: undefined })
        if (this.#status(id).trial?.attemptId !== attemptId) this.#runTrial(id, attemptId)
        return this.#status(id)
      },
    }
  }

  #runTrial(id: string, attemptId: string): void {
    const set = (version: string, state: 'running' | 'confirmed' | 'rolled-back'): void => {
      const trial = { attemptId, version: '0.4.0', previousVersion: '0.3.0', state }
      this.#statuses.set(id, { ...OLD, version, trial })
    }
    set('0.3.0', 'running')
    this.trials.push(id)
    const running = [...this.#statuses.values()].filter(({ trial }) => trial?.state === 'running')
    this.mostTrials = Math.max(this.mostTrials, running.length)
    const fault = this.faults.get(id)
    this.clock.after(100, () => {
      this.#setLink(id, false)
      if (id === this.#leader) this.elect()
    })
    if (fault === 'vanishes') return
    this.clock.after(2_000, () => {
      if (fault === 'rolls back') set('0.3.0', 'rolled-back')
      else set('0.4.0', 'running')
      this.#setLink(id, true)
    })
    if (fault === undefined) this.clock.after(3_000, () => set('0.4.0', 'confirmed'))
  }
}

const NODES = ['m1', 'm2', 'm3', 'w1', 'w2']

test('a rollout upgrades one node at a time, and leaves no timer behind', async (t) => {
  await using swarm = new SimulatedSwarm(NODES)
  await swarm.clock.advance(60_000)
  t.deepEqual(swarm.trials, ['w1', 'm2', 'm3', 'm1', 'w2'])
  t.like(swarm.rollout, { state: 'succeeded', turn: undefined })
  t.is(swarm.mostTrials, 1)
  t.is(swarm.writes, 2 * NODES.length + 2, 'two for each attempt, the transfer and the success')
  t.is(swarm.clock.pending, 0)
})

test('each node has one trial, whenever the leader changes', async (t) => {
  for (const termMs of [330, 700, 1_150, 2_900]) {
    await using swarm = new SimulatedSwarm(NODES)
    for (let elapsedMs = 0; elapsedMs < 40_000; elapsedMs += termMs) {
      await swarm.clock.advance(termMs)
      // An old manager that keeps winning would count as a release that cannot lead.
      swarm.elect(swarm.trials.includes('m3') && swarm.trials.at(-1) === 'm1' ? 'm2' : undefined)
      if (swarm.rollout.state !== 'running') break
    }
    await swarm.clock.advance(30_000)
    t.deepEqual(swarm.trials.toSorted(), NODES, `terms of ${termMs} ms`)
    t.deepEqual([swarm.rollout.state, swarm.mostTrials], ['succeeded', 1])
  }
})

test('no other node is tried after one has rolled back or vanished', async (t) => {
  const reasons = { 'rolls back': /^host-m2 rolled back/, vanishes: /^host-m2 did not come back/ }
  for (const fault of ['rolls back', 'vanishes'] as const) {
    await using swarm = new SimulatedSwarm(NODES)
    swarm.faults.set('m2', fault)
    await swarm.clock.advance(240_000)
    t.deepEqual(swarm.trials, ['w1', 'm2'])
    t.like(swarm.rollout, { state: 'stopped', turn: undefined })
    t.regex(swarm.rollout.failure?.reason ?? '', reasons[fault])
    t.is(swarm.clock.pending, 0)
  }
})

test('a worker that misbehaves is named, and cannot hold the rollout', async (t) => {
  const details = {
    'is silent': /does not answer/,
    'is full': /disk is full/,
    forgets: /3 attempts/,
  }
  for (const fault of ['is silent', 'is full', 'forgets'] as const) {
    await using swarm = new SimulatedSwarm(['m1', 'm2', 'w1', 'w2'])
    swarm.faults.set('w1', fault)
    await swarm.clock.advance(400_000)
    t.deepEqual(swarm.trials, ['w2', 'm2', 'm1'], fault)
    t.is(swarm.rollout.state, 'succeeded')
    t.regex(swarm.detailOf('w1') ?? '', details[fault])
  }
})

test('a node whose disk was full is upgraded once it has space again', async (t) => {
  for (const full of ['w1', 'm2']) {
    await using swarm = new SimulatedSwarm(['m1', 'm2', 'm3', 'w1'])
    swarm.faults.set(full, 'is full')
    await swarm.clock.advance(400_000)
    t.is(swarm.rollout.state, 'succeeded')
    t.false(swarm.trials.includes(full))
    swarm.faults.clear()
    await swarm.clock.advance(60_000)
    t.is(swarm.trials.at(-1), full)
    t.is(swarm.detailOf(full), '')
    t.is(swarm.clock.pending, 0)
  }
})

test('a daemon that is stopping is waited for, and not given up on', async (t) => {
  await using swarm = new SimulatedSwarm(['m1', 'm2', 'w1'])
  swarm.faults.set('w1', 'is stopping')
  await swarm.clock.advance(2_000)
  swarm.faults.clear()
  await swarm.clock.advance(60_000)
  t.deepEqual(swarm.trials, ['w1', 'm2', 'm1'])
})

test('the format switch waits for a node that vanished on trial until it answers', async (t) => {
  for (const state of ['succeeded', 'cancelled'] as const) {
    await using swarm = new SimulatedSwarm(['m1', 'w1'])
    swarm.faults.set('w1', 'vanishes').set('m1', 'is full')
    await swarm.clock.advance(240_000)
    swarm.request(state)
    await swarm.clock.advance(1_000)
    t.truthy(suspendingRollout(swarm.store), state)
    swarm.bringBack('w1')
    await swarm.clock.advance(30_000)
    t.is(suspendingRollout(swarm.store), undefined, state)
  }
})
