import test from 'ava'
import type { AppendRequest, Message } from '../../core/message.ts'
import { DeferredAppends } from './deferred-appends.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'

function append(index: number, count: number, commit: number, term = 3): AppendRequest {
  const entries = Array.from({ length: count }, (_, n) => ({
    index: index + 1 + n,
    term,
    type: 'normal' as const,
    data: new Uint8Array(1),
  }))
  return { type: 'app', from: 1, to: 2, term, logTerm: term, index, commit, entries }
}

const heartbeat: Message = { type: 'heartbeat', from: 1, to: 2, term: 3, commit: 5, context: 0 }

/** Only member 2 is in the fastest quorum. */
function setUp() {
  const clock = new SimulatedClock()
  const sent: (readonly [number, readonly Message[]])[] = []
  const deferred = new DeferredAppends(clock, (to, messages) => sent.push([to, messages]))
  const appends = {
    send: (to: number, messages: readonly Message[]) => deferred.send(to, messages, to === 2),
    stop: () => deferred.stop(),
  }
  return { clock, sent, appends }
}

test('an empty append is dropped when entries follow immediately', async (t) => {
  const { clock, appends, sent } = setUp()
  appends.send(2, [append(10, 0, 9)])
  appends.send(2, [append(10, 0, 10)])
  appends.send(2, [append(10, 2, 10)])
  await clock.advance(10)
  t.deepEqual(sent, [[2, [append(10, 2, 10)]]])
})

test('an empty append is sent to each peer after a short delay', async (t) => {
  const { clock, appends, sent } = setUp()
  appends.send(2, [append(10, 0, 9)])
  appends.send(3, [append(11, 0, 9)])
  t.deepEqual(sent, [])
  await clock.advance(2)
  t.deepEqual(sent, [
    [2, [append(10, 0, 9)]],
    [3, [append(11, 0, 9)]],
  ])
})

test('each message is held for the full delay, regardless of earlier ones', async (t) => {
  const { clock, appends, sent } = setUp()
  appends.send(2, [append(10, 0, 9)])
  appends.send(2, [append(10, 1, 9)])
  await clock.advance(1)
  appends.send(2, [append(11, 0, 11)])
  await clock.advance(1)
  t.deepEqual(sent, [[2, [append(10, 1, 9)]]], 'the first timer should not flush a newer message')
  await clock.advance(0.5)
  appends.send(2, [append(11, 0, 12)])
  await clock.advance(0.5)
  t.deepEqual(
    sent.slice(1),
    [[2, [append(11, 0, 12)]]],
    'a newer commit index should not extend the delay',
  )
})

test('a held message is sent first if the next one does not supersede it', async (t) => {
  for (const next of [append(8, 3, 9), append(10, 1, 8), append(10, 1, 9, 4), append(8, 0, 9)]) {
    const { clock, appends, sent } = setUp()
    appends.send(2, [append(10, 0, 9)])
    appends.send(2, [next])
    await clock.advance(2)
    t.deepEqual(sent, [[2, [append(10, 0, 9), next]]])
  }
  const { appends, sent } = setUp()
  appends.send(2, [append(10, 0, 9)])
  appends.send(2, [heartbeat])
  t.deepEqual(sent, [[2, [append(10, 0, 9), heartbeat]]])
})

test('during a burst, a member outside the fastest quorum gets entries in batches', async (t) => {
  const { clock, appends, sent } = setUp()
  const sentTo = (peer: number) => sent.filter(([to]) => to === peer).map(([, batch]) => batch)
  const burst = Array.from({ length: 13 }, (_, index) => append(index, 1, index))
  for (const message of burst) {
    for (const peer of [2, 3]) appends.send(peer, [message])
    for (const peer of [2, 3]) appends.send(peer, [append(message.index + 1, 0, message.index + 1)])
    await clock.advance(1)
  }
  t.deepEqual(
    sentTo(2),
    burst.map((message) => [message]),
  )
  t.deepEqual(sentTo(3), [burst.slice(0, 1), [...burst.slice(1, 10), append(10, 0, 10)]])
  await clock.advance(1)
  t.deepEqual(sentTo(3).slice(2), [[...burst.slice(10), append(13, 0, 13)]], 'the burst has ended')
  await clock.advance(10)
  appends.send(3, [append(13, 1, 13)])
  t.deepEqual(sentTo(3).slice(3), [[append(13, 1, 13)]], 'nothing is delayed after a pause')
  appends.send(3, [append(14, 1, 13)])
  await clock.advance(10)
  t.deepEqual(sentTo(3).slice(4), [[append(14, 1, 13)]], 'the quorum has stalled')
})

test('a batch is sent early before another message, a membership change or much data', (t) => {
  const withEntry = (type: 'normal' | 'confChangeV2', size: number) => ({
    ...append(12, 0, 9),
    entries: [{ index: 13, term: 3, type, data: new Uint8Array(size) }],
  })
  for (const next of [heartbeat, withEntry('confChangeV2', 1), withEntry('normal', 256 * 1024)]) {
    const { appends, sent } = setUp()
    for (const message of [append(10, 1, 9), append(11, 1, 9), next]) appends.send(3, [message])
    t.deepEqual(
      sent.map(([, batch]) => batch.length),
      [1, 2],
    )
  }
})

test('nothing is sent after stop', async (t) => {
  const { clock, appends, sent } = setUp()
  appends.send(2, [append(10, 0, 9)])
  appends.stop()
  await clock.advance(10)
  t.deepEqual(sent, [])
})
