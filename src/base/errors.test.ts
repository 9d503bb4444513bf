import { StreamCloseEvent, StreamResetEvent } from '@libp2p/interface'
import test from 'ava'
import { errorText } from './errors.ts'

test('an event that libp2p rejects with is described in words', (t) => {
  const textOf = (cause: Event) => errorText(new Error('stream', { cause }))
  t.is(textOf(new StreamCloseEvent()), 'stream: the connection closed')
  t.is(textOf(new StreamResetEvent(new Error('reset by the peer'))), 'stream: reset by the peer')
  t.is(textOf(new Event('timeout')), 'stream: unexpected "timeout" event')
})
