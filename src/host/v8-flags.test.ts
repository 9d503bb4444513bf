import { cachedDataVersionTag } from 'node:v8'
import test from 'ava'
import { shrinkHeapSooner } from './v8-flags.ts'

test('scheduling an early collection keeps code caches valid', (t) => {
  const before = cachedDataVersionTag()
  shrinkHeapSooner()
  t.is(cachedDataVersionTag(), before)
})
