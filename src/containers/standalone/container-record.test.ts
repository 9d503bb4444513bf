import { mkdir, mkdtemp, rm, truncate } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { at } from '../../base/assert.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { ContainerDirectories } from './container-record.ts'

test('a definition keeps the field names that earlier releases store', async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'skein-record-'))
  t.teardown(() => rm(root, { recursive: true }))
  const directories = new ContainerDirectories(root)
  const path = join(directories.path('a'), 'container.json')
  const stored = { version: 1, id: 'a', wish: { isBrief: true } }
  await mkdir(directories.path('a'), { recursive: true })
  await writeJsonFile(path, stored)
  const { definition } = at((await directories.list()).found, 0)
  t.true(definition.request.isBrief)
  await directories.writeDefinition({ ...definition, name: 'web' })
  t.deepEqual(await readJsonFile(path), { ...stored, name: 'web' })
})

test('a container with a damaged definition is not mistaken for a leftover', async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'skein-record-'))
  t.teardown(() => rm(root, { recursive: true }))
  const path = join(root, 'containers/a/container.json')
  const list = (): Promise<unknown> => new ContainerDirectories(root).recover(silentLogger)
  await mkdir(join(path, '..'), { recursive: true })
  await writeJsonFile(path, { version: 1, id: 'a', wish: {} })
  await truncate(path, 9)
  await t.throwsAsync(list, { message: /a\/container.json is damaged; restore it/ })
  await rm(path)
  t.deepEqual(await list(), { found: [], unreadable: ['a'] })
})
