import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { LockRecords } from './lock-records.ts'

test("a clone that has joined as another node does not own the original's locks", async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-locks-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const path = join(directory, 'locks.json')
  const open = (nodeId: string): Promise<LockRecords> =>
    LockRecords.open({ clock: systemClock, random: systemRandom, nodeId }, path)
  const { name } = await open('original')
  t.true((await open('original')).isOwn(name))
  t.false((await open('clone')).isOwn(name))
})
