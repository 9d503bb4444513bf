import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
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
