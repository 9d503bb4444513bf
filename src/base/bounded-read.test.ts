import test from 'ava'
import * as z from 'zod'
import { readAtMost, readAtMostSync } from './bounded-read.ts'
import { errorText } from './errors.ts'

async function* kibibytes(count: number) {
  for (let index = 0; index < count; index++) yield await Promise.resolve(Buffer.alloc(1024))
}

test('input of exactly the limit is read, and endless input is refused with the limit', async (t) => {
  t.is((await readAtMost(kibibytes(2), 2048, 'pipe')).length, 2048)
  await t.throwsAsync(readAtMost(kibibytes(Infinity), 2048, 'pipe'), {
    code: 'INVALID_ARGUMENT',
    message: 'pipe: the content is larger than 2048 bytes (2 KiB), which is the limit',
  })
  t.is(readAtMostSync('/dev/null', 0).length, 0)
  t.throws(() => readAtMostSync('/dev/zero', 2 ** 20), { message: /^\/dev\/zero: .*\(1 MiB\)/ })
})

test('a limit in a schema becomes a sentence, even in the cause of an error', (t) => {
  const cases = [
    [z.array(z.int()).max(1), [1, 2], 'must have at most 1 item'],
    [z.string().min(3), 'a', 'must have at least 3 characters'],
    [z.int().positive(), 0, 'must be more than 0'],
    [z.int().max(1, 'one is enough'), 2, 'one is enough'],
  ] as const
  for (const [schema, Field, text] of cases) {
    const { error: cause } = z.object({ Field: schema }).safeParse({ Field })
    t.is(errorText(new Error('request', { cause })), `request: Field: ${text}`)
  }
})
