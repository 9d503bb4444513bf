import test from 'ava'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { SiteNetwork } from '../testing/site-network.ts'
import { PERMIT_METHOD, PERMIT_STALL_MS } from './permit-arbiter.ts'
import { PERMIT_WAIT_MAX_MS, UplinkPermits } from './uplink-permit.ts'

const digest = sha256(Uint8Array.of(1))

/** The arbiter is north1, which fetches nothing. */
function createSite() {
  const [clock, network] = [new ManualClock(), new SiteNetwork()]
  const add = (name: string): UplinkPermits => {
    const permits = new UplinkPermits({ clock, log: silentLogger, peers: network.node(name) })
    permits.serve()
    return permits
  }
  add('north1')
  const join = (name: string) => defined(add(name).join(digest), 'permit')
  return { clock, network, add, join }
}

test('the node that lacks the least gets the permit, and keeps it until it is done', async (t) => {
  const { clock, join } = createSite()
  const permits = [join('north2'), join('north3')] as const
  await clock.advance(1_000)
  permits[0].setMissingBytes(900)
  permits[1].setMissingBytes(100)
  await clock.advance(1_000)
  using late = join('north4')
  late.setMissingBytes(1)
  await clock.advance(1_000)
  t.deepEqual([permits[0].holder, permits[1].isMine, late.holder], ['north3', true, 'north3'])
  permits[1][Symbol.dispose]()
  await clock.advance(1_000)
  t.deepEqual([permits[0].isMine, late.isMine], [false, true])
  for (const permit of [permits[0], late]) permit[Symbol.dispose]()
  await clock.advance(0)
  t.is(clock.pending, 0)
})

test('a node that receives nothing loses the permit, unless it is unpacking', async (t) => {
  const { clock, join } = createSite()
  using first = join('north2')
  using second = join('north3')
  await clock.advance(PERMIT_STALL_MS - 1_000)
  first.onProgress()
  await clock.advance(PERMIT_STALL_MS - 1_000)
  t.deepEqual([first.isMine, second.isMine], [true, false])
  await clock.advance(3_000)
  t.deepEqual([first.isMine, second.isMine], [false, true])
  second.setKept(true)
  await clock.advance(2 * PERMIT_STALL_MS)
  t.deepEqual([first.isMine, second.isMine], [false, true])
})

test('the permit survives the loss of the arbiter', async (t) => {
  const { clock, network, join } = createSite()
  using holder = join('north3')
  await clock.advance(1_000)
  using waiter = join('north2')
  await clock.advance(1_000)
  network.hang('north1')
  await clock.advance(10_000)
  t.deepEqual([holder.isMine, waiter.holder], [true, 'north3'])
})

test('an arbiter that never grants the permit cannot block a node for ever', async (t) => {
  const { clock, network, join } = createSite()
  network.node('north1').handle(PERMIT_METHOD, () => ({ holder: 'north1', others: [] }))
  using permit = join('north2')
  await clock.advance(1_000)
  t.true(permit.isWaiting)
  clock.jump(PERMIT_WAIT_MAX_MS)
  t.true(permit.isMine)
  permit.onProgress()
  t.true(permit.isMine, 'the first bytes do not start another wait')
})

test('a node without a site takes no permits, and one at another site is refused', async (t) => {
  const { network, add } = createSite()
  t.is(add('hub1').join(digest), undefined)
  const claim = { digest, missingBytes: 1, progress: 0 }
  const { signal } = new AbortController()
  await t.throwsAsync(network.node('south1').request('north1', PERMIT_METHOD, claim, { signal }), {
    code: 'PERMISSION_DENIED',
  })
})
