/** Tests that stored values cannot inject lines or fields into the keeper's protocol. */
import test from 'ava'
import { KeeperNameSync, type NameKeeper } from './keeper-name-sync.ts'

test('values that would corrupt a protocol line are omitted, and valid ones are sent', (t) => {
  const table = new Map<string, string | undefined>()
  const keeper: Partial<NameKeeper> = { renew() {}, set: (key, value) => table.set(key, value) }
  const names = new KeeperNameSync(keeper as NameKeeper)
  const servers = ['10.0.0.1\nend', '10.0.0.2 10.0.0.3', 'x'.repeat(1 << 20), '10.0.0.4']
  const caller = { taskId: 'web', outside: true, networkIds: ['front'], servers }
  names.onCallers(new Map([['10.1.0.2', caller]]))
  names.onReverse('front/10.1.0.2', 'web\nend')
  names.onName('front/a\nend', { addresses: ['10.1.0.2'], kind: 'task' })
  names.onName(`front/${'x'.repeat(1 << 20)}`, { addresses: ['10.1.0.2'], kind: 'task' })
  t.deepEqual(
    [...table]
      .filter(([, value]) => value !== undefined)
      .map((line) => line.join(' ').slice(0, 60)),
    ['c10.1.0.2 1 front 10.0.0.4'],
  )
})
