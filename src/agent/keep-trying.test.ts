import test from 'ava'
import { silentLogger } from '../base/log.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import type { Limitation } from '../store/tables/node-limitations.ts'
import { keepTrying } from './keep-trying.ts'

for (const [code, expected] of [
  ['EROFS', ['a task or container cannot be started, stopped or cleaned up: EROFS']],
  ['ENOSPC', []],
] as const) {
  test(`a step that keeps failing with ${code} is ${expected.length > 0 ? '' : 'not '}reported`, async (t) => {
    const clock = new ManualClock()
    const { signal } = new AbortController()
    const reported = new Map<string, Limitation | undefined>()
    const messages = (): string[] => [...reported.values()].flatMap((each) => each?.message ?? [])
    const components = { clock, log: silentLogger, signal, limitations: reported }
    let isBroken = true
    const step = (): Promise<void> =>
      isBroken ? Promise.reject(Object.assign(new Error('write'), { code })) : Promise.resolve()
    const tasks = ['a', 'b'].map((task) => keepTrying(components, { task, giveUp: signal }, step))
    const pass = async (seconds: number): Promise<void> => {
      for (let second = 0; second < seconds; second++) await clock.advance(1_000)
    }
    await pass(20)
    t.deepEqual(messages(), [])
    await pass(60)
    t.deepEqual(messages(), [...expected])
    isBroken = false
    await pass(11)
    await Promise.all(tasks)
    t.deepEqual(messages(), [])
  })
}
