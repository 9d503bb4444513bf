import { link, mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { writeFileDurably } from '../base/durable-file.ts'
import { erasingOldContent } from './key-file.ts'

test('a replaced key is overwritten, unless the replacement fails or the key has another link', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-key-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const [path, backup] = [join(directory, 'key'), join(directory, 'backup')]
  const replace = (text: string): Promise<void> =>
    erasingOldContent(path, () => writeFileDurably(path, Buffer.from(text)))
  await writeFile(path, 'one')
  await using first = await open(path)
  await replace('two')
  t.is(await first.readFile('utf8'), '\0\0\0')
  await t.throwsAsync(erasingOldContent(path, () => Promise.reject(new Error('disk full'))))
  await link(path, backup)
  await replace('three')
  t.deepEqual([await readFile(backup, 'utf8'), await readFile(path, 'utf8')], ['two', 'three'])
})
