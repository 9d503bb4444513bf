import { existsSync, readdirSync } from 'node:fs'
import { mkdir, mkdtemp, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { pooledCalls, type FileCalls } from './file-calls.ts'
import { Directory } from './rooted-files.ts'
import { nestDirectories } from './testing/deep-tree.ts'
import { removeEntry, removeTree } from './tree-removal.ts'

async function scratch(t: ExecutionContext): Promise<string> {
  const base = await mkdtemp(join(tmpdir(), 'skein-tree-removal-'))
  t.teardown(() => removeTree(base))
  return base
}

test('a tree of any depth is removed with few descriptors', async (t) => {
  const base = await scratch(t)
  await nestDirectories(join(base, 'tree/first'), { depth: 300, nameLength: 200 })
  await nestDirectories(join(base, 'tree/second'), { depth: 40, nameLength: 1 })
  let [held, heldMax] = [0, 0]
  const calls: FileCalls = {
    ...pooledCalls,
    async open(path, flags, mode) {
      const descriptor = await pooledCalls.open(path, flags, mode)
      heldMax = Math.max(heldMax, ++held)
      return descriptor
    },
    close(descriptor) {
      held -= 1
      return pooledCalls.close(descriptor)
    },
  }
  await using parent = await Directory.openRoot(base, calls)
  await removeEntry(parent, 'tree')
  t.deepEqual(readdirSync(base), [])
  t.is(held, 1)
  t.true(heldMax < 20)
})

test('names may have any bytes, and links are not followed', async (t) => {
  const base = await scratch(t)
  const odd = Buffer.from(`${base}/tree/\xff\n-`, 'latin1')
  await mkdir(odd, { recursive: true })
  for (let index = 0; index < 600; index += 1) {
    await writeFile(Buffer.concat([odd, Buffer.from(`/\xfe${index}`, 'latin1')]), '')
  }
  await mkdir(join(base, 'outside'))
  await writeFile(join(base, 'outside/file'), '')
  for (const link of ['tree/link', 'link']) await symlink(join(base, 'outside'), join(base, link))
  for (const name of ['tree', 'link', 'missing', 'missing/too']) await removeTree(join(base, name))
  t.deepEqual(readdirSync(base), ['outside'])
  t.true(existsSync(join(base, 'outside/file')))
})
