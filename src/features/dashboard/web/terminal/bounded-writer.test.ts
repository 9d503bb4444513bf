import test from 'ava'
import { WAITING_BYTES_MAX, boundedWriter } from './bounded-writer.ts'

test('a terminal that falls behind skips the oldest output, and then continues normally', (t) => {
  let shown = ''
  const callbacks: (() => void)[] = []
  const write = boundedWriter({
    write(bytes, onDrawn) {
      shown += Buffer.from(bytes).toString()
      if (onDrawn !== undefined) callbacks.push(onDrawn)
    },
  })
  const draw = (): void => {
    while (callbacks.length > 0) callbacks.shift()?.()
  }
  for (const text of [
    'first',
    ...['a', 'b', 'c'].map((letter) => letter.repeat(WAITING_BYTES_MAX / 2)),
    '$ ',
  ]) {
    write(Buffer.from(text))
  }
  t.is(shown, 'first')
  draw()
  write(Buffer.from('ls'))
  t.is(shown.replace(/c{1000,}/, 'c'), 'first\r\n[skein: some output was skipped]\r\nc$ ls')
})
