import { createHash } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../base/testing/needs.ts'
import { temporaryDirectory } from '../image/testing/image-fixtures.ts'
import { COMPONENTS } from '../runtime/testing/executors.ts'
import { createOptionsCipher } from '../volumes/option-encryption.ts'
import { replacedFilesPath } from '../volumes/volume-directories.ts'
import { VolumeStore } from '../volumes/volume-store.ts'
import { editFile } from './volume-edits.ts'

testRequiring('root')('a replaced file is kept for as long as its volume', async (t) => {
  await using directory = await temporaryDirectory()
  const seal = createOptionsCipher(COMPONENTS, directory.path)
  const volumes = await VolumeStore.open({ ...COMPONENTS, seal }, directory.path)
  const volume = await volumes.findOrCreateFor({ Type: 'volume', Source: 'v', Target: '/v' })
  const path = join(volume.mountpoint, 'plugin')
  fs.writeFileSync(path, 'unpacked by the service')
  fs.utimesSync(path, 1000, 1000)
  const Digest = createHash('sha256').update('local').digest('hex')
  const edit = { Path: 'plugin', Mode: 0o644, SizeBytes: 5, ModifiedSeconds: 2000, Digest }

  t.is(await editFile(volume, { ...edit, Content: btoa('local') }), 'sent')
  t.is(fs.readFileSync(path, 'utf8'), 'local')
  const copies = fs.globSync(join(replacedFilesPath(volume), 'plugin/*'))
  t.deepEqual(
    copies.map((copy) => fs.readFileSync(copy, 'utf8')),
    ['unpacked by the service'],
  )
  await volumes.remove('v')
  t.false(fs.existsSync(replacedFilesPath(volume)))
})
