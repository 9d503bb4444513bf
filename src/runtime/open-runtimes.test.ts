import test from 'ava'
import { until } from '../base/testing/until.ts'
import type { Executor } from './executor.ts'
import { retryUntilUsable } from './open-runtimes.ts'
import { COMPONENTS } from './testing/executors.ts'

test('a node that cannot run tasks keeps probing until a runtime works', async (t) => {
  let probes = 0
  const choose = (): Promise<Executor> => {
    probes += 1
    if (probes === 2) throw new Error('the disk is full')
    return Promise.resolve({ name: probes < 4 ? 'none' : 'crun+conmon' } as Executor)
  }
  const backoff = { backoffMinMs: 5, backoffMaxMs: 10 }
  await using builtin = await retryUntilUsable(COMPONENTS, choose, backoff)
  t.is(builtin.current().name, 'none')
  await until(() => builtin.current().name === 'crun+conmon')
  t.is(probes, 4)
})
