import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { runInProcess } from '../../testing/skein.ts'

test('if no daemon of a context is running, the advice is to start one', async (t) => {
  const home = await mkdtemp(join(tmpdir(), 'skein-failover-'))
  t.teardown(() => rm(home, { recursive: true }))
  const type = (line) => runInProcess(line.split(' '), { HOME: home, SKEIN_CONTEXT: 'site' })
  await type(`context create site --host unix://${home}/a.sock --host unix://${home}/b.sock`)
  const { exitCode, err } = await type('service ls')
  t.is(exitCode, 1)
  t.regex(err, /b\.sock: its daemon is not running\nStart the daemon on a manager/)
})
