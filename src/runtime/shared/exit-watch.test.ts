import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { waitForExit } from './exit-watch.ts'
import { TaskFiles } from './task-files.ts'

test('running out of memory is reported once, while the task is still running', async (t) => {
  const files = new TaskFiles(await mkdtemp(join(tmpdir(), 'skein-exit-watch-')))
  t.teardown(() => rm(files.directory, { recursive: true }))
  await mkdir(files.exitDirectory)
  await files.writeProcess(identifyProcess(process.pid) as ProcessIdentity)
  let reports = 0
  const exit = waitForExit(files, systemClock, timeoutSignal(), () => (reports += 1))
  await writeFile(join(files.exitDirectory, 'oom'), '')
  await until(() => reports > 0, 'the report')
  await writeFile(files.exit, '0')
  t.like(await exit, { outOfMemory: true })
  t.is(reports, 1)
})
