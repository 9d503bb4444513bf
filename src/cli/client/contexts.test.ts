import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { readContexts } from './contexts.ts'

test('a missing contexts file selects the local daemon, but an unreadable one is an error', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-contexts-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const environment = { XDG_CONFIG_HOME: directory }
  t.is(readContexts(environment).current, 'default')
  await mkdir(join(directory, 'skein/contexts.json'), { recursive: true })
  t.throws(() => readContexts(environment), { message: /contexts\.json: cannot be read: EISDIR/ })
})
