/** Tests how `--purge` removes a data directory. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../base/testing/needs.ts'
import { assertDataDirectory, removeDataDirectory } from './purge.ts'

async function createBaseDirectory(t: ExecutionContext): Promise<string> {
  const base = await mkdtemp(join(tmpdir(), 'skein-purge-'))
  t.teardown(() => rm(base, { recursive: true }))
  await mkdir(join(base, 'data'))
  return base
}

async function addSampleFiles(directory: string): Promise<void> {
  await mkdir(join(directory, 'images'))
  await writeFile(join(directory, 'images/blob'), 'content')
}

test('purge removes a data directory, but only empties it when given a symlink', async (t) => {
  const base = await createBaseDirectory(t)
  const [data, link] = [join(base, 'data'), join(base, 'link')]
  await addSampleFiles(data)
  await symlink(data, link)
  await removeDataDirectory(link)
  t.deepEqual(await readdir(link), [])
  await addSampleFiles(data)
  await removeDataDirectory(data)
  t.false(existsSync(data))
})

test('purge refuses a directory that no daemon has used, unless it is empty', async (t) => {
  const base = await createBaseDirectory(t)
  const data = join(base, 'data')
  await mkdir(join(data, 'lost+found'))
  for (const path of [data, join(base, 'missing')]) await assertDataDirectory(path)
  await addSampleFiles(data)
  await mkdir(join(data, 'images/layers'))
  for (const path of [data, base, join(data, 'images/blob')])
    await t.throwsAsync(assertDataDirectory(path), {
      message: /nothing was deleted; check --data-dir/,
    })

  // An interrupted purge leaves its lock.
  await symlink('1.0', join(data, 'daemon.lock'))
  await assertDataDirectory(data)
  await rm(join(data, 'daemon.lock'))
  await mkdir(join(data, 'images/ingest'))
  await assertDataDirectory(data)
})

testRequiring('root', 'mounts')(
  'purge empties a data directory that is a mount point',
  async (t) => {
    const data = join(await createBaseDirectory(t), 'data')
    execFileSync('mount', ['-t', 'tmpfs', 'tmpfs', data])
    try {
      await addSampleFiles(data)
      await removeDataDirectory(data)
      t.deepEqual(await readdir(data), [])
    } finally {
      execFileSync('umount', [data])
    }
  },
)
