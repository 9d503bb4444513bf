/** Tests the warnings about scheduled jobs, against a real API server. */
import test from 'ava'
import { manager, runInProcess } from '../testing/skein.ts'

test('a warning describes the job as it is after the change', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}` }
  const warnings = async (line: string): Promise<string> =>
    (await runInProcess(['service', ...line.split(' ')], environment)).err
  t.is(await warnings('create -d --name job --schedule @daily --schedule-timeout 1h web:1'), '')
  t.regex(await warnings('update -d --label-rm skein.schedule job'), /timeout has no effect/)
  t.is(await warnings('rollback -d job'), '')
  t.regex(await warnings('update -d --replicas 0 job'), /do not pause.*--schedule off job\n$/)
  t.is(await warnings('update -d --schedule off job'), '')
})
