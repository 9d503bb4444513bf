import test from 'ava'
import type { AppendRequest, Message } from '../../core/message.ts'
import { DeferredCommits } from './deferred-commits.ts'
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

function setUp() {
  const clock = new SimulatedClock()
  const sent: (readonly [number, readonly Message[]])[] = []
  return {
    clock,
    sent,
    commits: new DeferredCommits(clock, (to, messages) => sent.push([to, messages])),
  }
}

test('an empty append is dropped when entries follow immediately', async (t) => {
  const { clock, commits, sent } = setUp()
  commits.send(2, [append(10, 0, 9)])
  commits.send(2, [append(10, 0, 10)])
  commits.send(2, [append(10, 2, 10)])
  await clock.advance(10)
  t.deepEqual(sent, [[2, [append(10, 2, 10)]]])
})

test('an empty append is sent to each peer after a short delay', async (t) => {
  const { clock, commits, sent } = setUp()
  commits.send(2, [append(10, 0, 9)])
  commits.send(3, [append(11, 0, 9)])
  t.deepEqual(sent, [])
  await clock.advance(2)
  t.deepEqual(sent, [
    [2, [append(10, 0, 9)]],
    [3, [append(11, 0, 9)]],
  ])
})

test('each message is held for the full delay, regardless of earlier ones', async (t) => {
  const { clock, commits, sent } = setUp()
  commits.send(2, [append(10, 0, 9)])
  commits.send(2, [append(10, 1, 9)])
  await clock.advance(1)
  commits.send(2, [append(11, 0, 11)])
  await clock.advance(1)
  t.deepEqual(sent, [[2, [append(10, 1, 9)]]], 'the first timer should not flush a newer message')
  await clock.advance(0.5)
  commits.send(2, [append(11, 0, 12)])
  await clock.advance(0.5)
  t.deepEqual(
    sent.slice(1),
    [[2, [append(11, 0, 12)]]],
    'a newer commit index should not extend the delay',
  )
})

test('a held message is sent first if the next one does not supersede it', (t) => {
  for (const next of [append(8, 3, 9), append(10, 1, 8), append(10, 1, 9, 4), append(8, 0, 9)]) {
    const { commits, sent } = setUp()
    commits.send(2, [append(10, 0, 9)])
    commits.send(2, [next])
    t.deepEqual(sent, [[2, [append(10, 0, 9), next]]])
  }
  const { commits, sent } = setUp()
  commits.send(2, [append(10, 0, 9)])
  commits.send(2, [heartbeat])
  t.deepEqual(sent, [[2, [append(10, 0, 9), heartbeat]]])
})

test('nothing is sent after stop', async (t) => {
  const { clock, commits, sent } = setUp()
  commits.send(2, [append(10, 0, 9)])
  commits.stop()
  await clock.advance(10)
  t.deepEqual(sent, [])
})
