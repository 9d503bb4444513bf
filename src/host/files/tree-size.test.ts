import { link, mkdir, mkdtemp, rm, symlink, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { treeSize } from './tree-size.ts'

test('each file counts once, and links are not followed', async (t) => {
  const base = await mkdtemp(join(tmpdir(), 'skein-tree-size-'))
  t.teardown(() => rm(base, { recursive: true }))
  const root = join(base, 'root')
  await mkdir(join(root, 'a/b'), { recursive: true })
  await writeFile(join(base, 'outside'), 'x'.repeat(5_000))
  await symlink('..', join(root, 'up'))
  for (let index = 0; index < 40; index += 1) await writeFile(join(root, `a/b/${index}`), '12345')
  await link(join(root, 'a/b/0'), join(root, 'again'))
  await writeFile(Buffer.from(`${root}/\xff`, 'latin1'), '123')
  t.is(await treeSize(root), 40 * 5 + '..'.length + 3)
  t.is(await treeSize(join(base, 'missing')), 0)
  await t.throwsAsync(treeSize(root, AbortSignal.abort(new Error('gone'))), { message: 'gone' })
})

test('the total of huge sparse files stays an integer that clients can decode', async (t) => {
  // Unlike ext4, a tmpfs allows files of this length.
  const root = await mkdtemp('/dev/shm/skein-tree-size-')
  t.teardown(() => rm(root, { recursive: true }))
  for (const name of ['a', 'b', 'c']) {
    await writeFile(join(root, name), '')
    await truncate(join(root, name), 2 ** 52)
  }
  t.is(await treeSize(root), Number.MAX_SAFE_INTEGER)
})
