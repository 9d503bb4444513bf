import { readFileSync } from 'node:fs'
import test from 'ava'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { installScript } from './shim-launcher.ts'

test('a truncated script is written again', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/containerd/relay`
  await installScript(path, 'exec cat', 'first')
  truncateFiles(path)
  await installScript(path, 'exec cat', 'second')
  t.is(readFileSync(path, 'utf8'), 'exec cat')
})
