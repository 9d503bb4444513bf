import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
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

const testWithFullDevice = existsSync('/dev/full') ? test : test.skip

testWithFullDevice('output to a full disk ends with a message instead of a stack trace', (t) => {
  const module = JSON.stringify(import.meta.resolve('./environment.ts'))
  const script = `(await import(${module})).processEnvironment().console.write('x')`
  const command = ['-c', '"$0" -e "$1" >/dev/full', process.execPath, script]
  const { status, stderr } = spawnSync('sh', command, { encoding: 'utf8' })
  t.is(status, 1)
  t.regex(stderr, /^skein: cannot write the output: .*no space left on device.*\n$/)
})
