import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { DATA_VERSION, DATA_VERSION_FILE, adoptDataDirectory } from './data-version.ts'

test('a data directory from a later release is rejected, and the error names that release', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-data-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const write = (text: string): Promise<void> => writeFile(join(directory, DATA_VERSION_FILE), text)
  const adopt = (): Promise<number> => adoptDataDirectory(directory, { isOnTrial: false })
  await t.notThrowsAsync(adopt())
  await write(JSON.stringify({ version: DATA_VERSION, release: '0.2.0' }))
  await t.notThrowsAsync(adopt())
  await write(JSON.stringify({ version: DATA_VERSION + 1, release: '7.8.9' }))
  const message = `data directory ${directory} requires Skein 7.8.9 or later`
  await t.throwsAsync(adopt(), { code: 'NEWER_FORMAT', message })
  for (const text of ['', 'null', '{}', '{"version":"1"}']) {
    await write(text)
    await t.throwsAsync(adopt(), { code: 'STORAGE_CORRUPT' }, text)
  }
})

test('a release with a newer layout locks out the previous release only after its trial', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-data-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const latest = DATA_VERSION + 1
  const previousRelease = (): Promise<number> => adoptDataDirectory(directory, { isOnTrial: false })
  await previousRelease()
  t.is(await adoptDataDirectory(directory, { isOnTrial: true, latest }), DATA_VERSION)
  t.is(await previousRelease(), DATA_VERSION)
  t.is(await adoptDataDirectory(directory, { isOnTrial: false, latest }), latest)
  await t.throwsAsync(previousRelease, { code: 'NEWER_FORMAT' })
})
