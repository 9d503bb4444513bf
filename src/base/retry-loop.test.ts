import test from 'ava'
import { systemClock } from './clock.ts'
import { asStorageError } from './errors.ts'
import { silentLogger } from './log.ts'
import { systemRandom } from './random.ts'
import { RetryLoop } from './retry-loop.ts'
import { until } from './testing/until.ts'

test('a disk error that escapes an attempt is retried', async (t) => {
  const raw = ['ENOSPC', 'EIO', 'EROFS'].map((code) => Object.assign(new Error(code), { code }))
  const errors = [...raw, ...raw.map((error) => asStorageError('file', error))]
  const loop = new RetryLoop(
    { clock: systemClock, random: systemRandom, log: silentLogger },
    { backoffMinMs: 1, backoffMaxMs: 1 },
    { isNeeded: () => errors.length > 0, attempt: () => Promise.reject(errors.pop()) },
  )
  loop.schedule(0)
  await until('every error to be thrown', () => errors.length === 0)
  await t.notThrowsAsync(loop.settled())
})
