import { Writable } from 'node:stream'
import test from 'ava'
import { flush } from './environment.ts'

test('flushing keeps the order of two streams that share a slow pipe', async (t) => {
  let pipe = ''
  const stream = (): Writable =>
    new Writable({
      write(chunk, _encoding, done) {
        setImmediate(() => {
          pipe += String(chunk)
          done()
        })
      },
    })
  const [stdout, stderr] = [stream(), stream()]
  for (const target of [stdout, stderr, stdout]) {
    for (const text of ['a', 'b', '\n']) target.write(text)
    await flush(stdout, stderr)
  }
  t.is(pipe, 'ab\nab\nab\n')
})
