import test from 'ava'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { SiteNetwork } from '../testing/site-network.ts'
import { TURN_METHOD, TURN_STALL_MS } from './turn-arbiter.ts'
import { TURN_WAIT_MAX_MS, UplinkTurns } from './uplink-turn.ts'

const digest = sha256(Uint8Array.of(1))

/** The arbiter is north1, which fetches nothing. */
function createSite() {
  const [clock, network] = [new ManualClock(), new SiteNetwork()]
  const add = (name: string): UplinkTurns => {
    const turns = new UplinkTurns({ clock, log: silentLogger, peers: network.node(name) })
    turns.serve()
    return turns
  }
  add('north1')
  const join = (name: string) => defined(add(name).join(digest), 'turn')
  return { clock, network, add, join }
}

test('the node that lacks the least gets the turn, and keeps it until it is done', async (t) => {
  const { clock, join } = createSite()
  const turns = [join('north2'), join('north3')] as const
  await clock.advance(1_000)
  turns[0].setMissingBytes(900)
  turns[1].setMissingBytes(100)
  await clock.advance(1_000)
  using late = join('north4')
  late.setMissingBytes(1)
  await clock.advance(1_000)
  t.deepEqual([turns[0].holder, turns[1].isMine, late.holder], ['north3', true, 'north3'])
  turns[1][Symbol.dispose]()
  await clock.advance(1_000)
  t.deepEqual([turns[0].isMine, late.isMine], [false, true])
  for (const turn of [turns[0], late]) turn[Symbol.dispose]()
  await clock.advance(0)
  t.is(clock.pending, 0)
})

test('a node that receives nothing loses the turn, unless it is unpacking', async (t) => {
  const { clock, join } = createSite()
  using first = join('north2')
  using second = join('north3')
  await clock.advance(TURN_STALL_MS - 1_000)
  first.onProgress()
  await clock.advance(TURN_STALL_MS - 1_000)
  t.deepEqual([first.isMine, second.isMine], [true, false])
  await clock.advance(3_000)
  t.deepEqual([first.isMine, second.isMine], [false, true])
  second.setKept(true)
  await clock.advance(2 * TURN_STALL_MS)
  t.deepEqual([first.isMine, second.isMine], [false, true])
})

test('the turn survives the loss of the arbiter', async (t) => {
  const { clock, network, join } = createSite()
  using holder = join('north3')
  await clock.advance(1_000)
  using waiter = join('north2')
  await clock.advance(1_000)
  network.hang('north1')
  await clock.advance(10_000)
  t.deepEqual([holder.isMine, waiter.holder], [true, 'north3'])
})

test('an arbiter that never grants the turn cannot block a node for ever', async (t) => {
  const { clock, network, join } = createSite()
  network.node('north1').handle(TURN_METHOD, () => ({ holder: 'north1', others: [] }))
  using turn = join('north2')
  await clock.advance(1_000)
  t.true(turn.isWaiting)
  clock.jump(TURN_WAIT_MAX_MS)
  t.true(turn.isMine)
  turn.onProgress()
  t.true(turn.isMine, 'the first bytes do not start another wait')
})

test('a node without a site takes no turns, and one at another site is refused', async (t) => {
  const { network, add } = createSite()
  t.is(add('hub1').join(digest), undefined)
  const claim = { digest, missingBytes: 1, progress: 0 }
  const { signal } = new AbortController()
  await t.throwsAsync(network.node('south1').request('north1', TURN_METHOD, claim, { signal }), {
    code: 'PERMISSION_DENIED',
  })
})
