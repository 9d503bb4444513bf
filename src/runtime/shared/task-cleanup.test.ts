import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { cleanUpAfterExit, cleanUpAttempt } from './task-cleanup.ts'

test('a clean-up keeps a task record that is being written', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-cleanup-'))
  t.teardown(() => rm(directory, { recursive: true }))
  for (const name of ['.task.json.new', 'config.json']) await writeFile(join(directory, name), '')
  await cleanUpAfterExit(directory)
  await cleanUpAttempt(directory)
  t.deepEqual(await readdir(directory), ['.task.json.new'])
})
