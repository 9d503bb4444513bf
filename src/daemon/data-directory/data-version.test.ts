import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { DATA_VERSION, DATA_VERSION_FILE, assertReadable } from './data-version.ts'

test('a data directory from a later release is rejected, and the error names that release', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-data-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const write = (text: string): Promise<void> => writeFile(join(directory, DATA_VERSION_FILE), text)
  await t.notThrowsAsync(assertReadable(directory))
  await write(JSON.stringify({ version: DATA_VERSION, release: '0.2.0' }))
  await t.notThrowsAsync(assertReadable(directory))
  await write(JSON.stringify({ version: DATA_VERSION + 1, release: '7.8.9' }))
  const message = `data directory ${directory} requires Skein 7.8.9 or later`
  await t.throwsAsync(assertReadable(directory), { code: 'NEWER_FORMAT', message })
  for (const text of ['', 'null', '{}', '{"version":"1"}']) {
    await write(text)
    await t.throwsAsync(assertReadable(directory), { code: 'STORAGE_CORRUPT' }, text)
  }
})
