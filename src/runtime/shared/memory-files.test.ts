import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { memoryDirectoryOf } from './memory-files.ts'

test('a truncated pointer does not name an in-memory directory', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-memory-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const path = '/run/skein/files-aB3dE6'
  for (let length = 0; length <= path.length; length++) {
    await writeFile(join(directory, 'memory'), path.slice(0, length))
    t.is(await memoryDirectoryOf(directory), length === path.length ? path : undefined)
  }
})
