import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { SwarmError, type ErrorCode } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { PeerClocks } from '../../cluster/links/peer-clocks.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { Store } from '../../store/store.ts'
import { clockProblems } from './clock-problems.ts'

const NOW_MS = Date.UTC(2026, 5)

test('every manager names the same nodes', (t) => {
  const cases = [
    [[0, 900, -9_000], []],
    [[0, 0, 180_000], ["2: its clock is 3 minutes ahead of the swarm's time"]],
    [[0, -20_000], ['1: its clock is 20 seconds behind the clock of 0']],
    [
      [0, -NOW_MS, 1 - NOW_MS],
      [1, 2].map((id) => `${id}: its clock is 56 years behind the swarm's time`),
    ],
  ] as const
  for (const [skews, expected] of cases) {
    for (const [self, ownMs] of skews.entries()) {
      const all = skews.map((ms, id) => ({ nodeId: `${id}`, aheadMs: ms - ownMs, errorMs: 0 }))
      const own = { nodeId: `${self}`, nowMs: NOW_MS + ownMs }
      const problems = clockProblems(new Store(), all.toSpliced(self, 1), own)
      t.deepEqual(
        problems.map(({ Subject, Reason }) => `${Subject}: ${Reason}`),
        [...expected],
      )
    }
  }
})

/** A node with one peer, whose answers take `returnMs` although the requests arrive instantly. */
function pair() {
  const state = { nowMs: 0, ownMs: 0, peerMs: 0, returnMs: 0, requests: 0, failure: '' }
  const wallMs = (): number => NOW_MS + state.nowMs + state.ownMs
  const request = async (): Promise<unknown> => {
    state.requests += 1
    if (state.failure !== '') throw new SwarmError(state.failure as ErrorCode, 'refused')
    const answer = NOW_MS + state.nowMs + state.peerMs
    state.nowMs += state.returnMs
    return answer
  }
  const clocks = new PeerClocks({
    clock: { ...systemClock, monotonicMs: () => state.nowMs, wallMs },
    log: silentLogger,
    mesh: {
      handle: () => {},
      request: request as Mesh['request'],
      peers: () => [{ nodeId: 'peer', reachable: true, link: 'up', sinceMs: 0 }],
    },
  })
  const named = async (change: Partial<typeof state>, isForced = false): Promise<string> => {
    Object.assign(state, change)
    await clocks.refresh({ isForced })
    const found = clockProblems(new Store(), clocks.offsets(), { nodeId: 'self', nowMs: wallMs() })
    return found.map(({ Subject }) => Subject).join()
  }
  return { state, named }
}

test('neither a slow, asymmetric link nor an older peer looks like skew', async (t) => {
  t.is(await pair().named({ returnMs: 60_000, peerMs: -9_000 }), '')
  t.is(await pair().named({ returnMs: 60_000, peerMs: -11_000 }), 'peer')
  t.is(await pair().named({ failure: 'UNIMPLEMENTED' }), '')
})

test("a reading is reused until it expires, a check runs or this node's clock is set", async (t) => {
  const { state, named } = pair()
  await named({})
  t.is(await named({ peerMs: -60_000 }), '')
  t.is(state.requests, 1)
  t.is(await named({}, true), 'peer')
  t.is(await named({ peerMs: 0, nowMs: 30_000 }), '')
  t.is(await named({ ownMs: -60_000 }), 'self')
})

test('a peer that has refused is asked again soon, unless its release is too old', async (t) => {
  const joining = pair()
  t.is(await joining.named({ failure: 'PERMISSION_DENIED', peerMs: -60_000 }), '')
  t.is(await joining.named({ failure: '', nowMs: 10_000 }), 'peer')

  const old = pair()
  await old.named({ failure: 'UNIMPLEMENTED' })
  await old.named({ nowMs: 10_000 })
  t.is(old.state.requests, 1)
})
