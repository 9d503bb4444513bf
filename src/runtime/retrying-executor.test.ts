import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { openExecutor } from './retrying-executor.ts'
import type { Executor } from './executor.ts'

const components = { clock: systemClock, random: systemRandom, log: silentLogger }
const backoff = { backoffMinMs: 5, backoffMaxMs: 10 }

test('a node that cannot run tasks keeps probing until a runtime works', async (t) => {
  let probes = 0
  const choose = (): Promise<Executor> => {
    probes += 1
    if (probes === 2) throw new Error('the disk is full')
    const name = probes < 4 ? 'none' : 'crun+conmon'
    const remove = (directory: string): Promise<void> =>
      Promise.reject(new Error(`${name}: ${directory}`))
    return Promise.resolve({ name, hasNetwork: name !== 'none', remove } as Executor)
  }
  await using executor = await openExecutor(components, choose, backoff)
  t.is(executor.name, 'none')
  await t.throwsAsync(executor.remove('a'), { message: 'none: a' })
  while (executor.name === 'none') await sleep(1)
  t.true(executor.hasNetwork)
  await t.throwsAsync(executor.remove('a'), { message: 'crun+conmon: a' })
  await sleep(50)
  t.is(probes, 4)
})
