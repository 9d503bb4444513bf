import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { readJsonFile } from '../../base/json-file.ts'
import { silentLogger } from '../../base/log.ts'
import { NetworkFiles } from './network-files.ts'

test('a connected container keeps the field names that earlier releases store', async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'skein-networks-'))
  t.teardown(() => rm(root, { recursive: true }))
  const files = new NetworkFiles(root, silentLogger)
  const common = { id: 'a', name: 'web', ports: [] }
  await files.saveContainer({ ...common, endpoints: [] })
  t.deepEqual(await readJsonFile(join(root, 'networks/containers/a.json')), {
    ...common,
    places: [],
  })
  t.deepEqual(await files.containers(), [{ ...common, endpoints: [] }])
})
