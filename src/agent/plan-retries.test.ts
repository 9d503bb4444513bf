import test from 'ava'
import { SwarmError, type ErrorCode } from '../base/errors.ts'
import { PlanRetries } from './plan-retries.ts'

/** Counts the retries, up to 100, on a node that is cut off for its first `outage` attempts. */
async function countRetries(
  origin: 'local' | 'store',
  code: ErrorCode,
  outage = 0,
): Promise<number> {
  let count = 0
  const retries = new PlanRetries(() => Promise.resolve(count < outage))
  const [error, { signal }] = [new SwarmError(code, 'not now'), new AbortController()]
  while (count < 100 && (await retries.nextDelayMs({ origin }, error, signal)) !== undefined)
    count += 1
  return count
}

test('on a connected node, only a task that no leader knows keeps waiting', async (t) => {
  t.is(await countRetries('store', 'NOT_FOUND'), 0)
  t.is(await countRetries('store', 'UNAVAILABLE'), 4)
  t.is(await countRetries('local', 'UNAVAILABLE'), 100)
})

test('attempts that fail because of an outage do not count', async (t) => {
  t.is(await countRetries('store', 'UNAVAILABLE', 50), 54)
  t.is(await countRetries('store', 'NOT_FOUND', 50), 54)
  t.is(await countRetries('store', 'PERMISSION_DENIED', 50), 0)
})
