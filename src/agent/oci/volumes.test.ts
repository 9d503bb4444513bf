/** Volumes begin with the image's files, and keep what containers write. */
import { chmod, mkdir, mkdtemp, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { existsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { MountSpec } from '../../store/spec.ts'
import { openSubpath, volumeDirectory } from './volumes.ts'

/** A root with `/data` (mode 0700, one file) and `/link` to it. */
async function scene(t: ExecutionContext) {
  const base = await mkdtemp(join(tmpdir(), 'skein-volumes-'))
  t.teardown(() => rm(base, { recursive: true }))
  const root = join(base, 'rootfs')
  await mkdir(join(root, 'data'), { recursive: true })
  await writeFile(join(root, 'data/seed'), 'image')
  await chmod(join(root, 'data'), 0o700)
  await symlink('/data', join(root, 'link'))
  const queues = new SerialQueues()
  const place = (task: string) => {
    return {
      volumesDirectory: join(base, 'volumes'),
      taskDirectory: join(base, task),
      root,
      queues,
    }
  }
  const open = async (mount: Partial<MountSpec>, task = 'task'): Promise<string> => {
    await mkdir(join(base, task), { recursive: true })
    return volumeDirectory({ Type: 'volume', Target: '/data', ...mount }, place(task))
  }
  return { base, open }
}

test('a new volume has the files, owner and mode that the image has in its place', async (t) => {
  const { open } = await scene(t)
  for (const mount of [{ Source: 'named' }, {}, { Source: 'linked', Target: '/link' }]) {
    const directory = await open(mount)
    t.is(await readFile(join(directory, 'seed'), 'utf8'), 'image')
    t.is((await stat(directory)).mode & 0o777, 0o700)
  }
  const bare = await open({ Source: 'bare', VolumeOptions: { NoCopy: true } })
  await t.throwsAsync(stat(join(bare, 'seed')), { code: 'ENOENT' })
  t.truthy(await open({ Source: 'nowhere', Target: '/not/there' }))
})

test('what is in a named volume stays, for all tasks; one without a name is its task’s', async (t) => {
  const { base, open } = await scene(t)
  const [first, second] = await Promise.all([
    open({ Source: 'db' }, 'a'),
    open({ Source: 'db' }, 'b'),
  ])
  t.is(first, second)
  await writeFile(join(first, 'seed'), 'changed')
  t.is(await readFile(join(await open({ Source: 'db' }, 'c'), 'seed'), 'utf8'), 'changed')
  const own = await open({}, 'a')
  t.true(own.startsWith(join(base, 'a/')))
  t.not(own, await open({}, 'b'))
})

test('a volume whose first files were interrupted gets them all, any other stays as it is', async (t) => {
  const { base, open } = await scene(t)
  const volumes = join(base, 'volumes')
  await mkdir(join(volumes, '.unfinished'), { recursive: true })
  await writeFile(join(volumes, '.unfinished/cut'), '')
  for (const name of ['cut', 'whole']) {
    await mkdir(join(volumes, name))
    await writeFile(join(volumes, name, 'seed'), 'im')
    await open({ Source: name })
  }
  t.is(await readFile(join(volumes, 'cut/seed'), 'utf8'), 'image')
  t.is(await readFile(join(volumes, 'whole/seed'), 'utf8'), 'im')
  t.false(existsSync(join(volumes, '.unfinished/cut')))
})

test('a part of a volume must be a directory in it', async (t) => {
  const { base, open } = await scene(t)
  const directory = await open({ Source: 'db' })
  await mkdir(join(directory, 'part'))
  await symlink(base, join(directory, 'out'))
  const part = (subpath: string) => openSubpath(directory, subpath)
  await using opened = await part('part')
  t.is((await opened.stat()).ino, (await stat(join(directory, 'part'))).ino)
  for (const path of ['none', 'seed', 'out']) {
    await t.throwsAsync(part(path), { message: `volume "db": has no directory "${path}"` })
  }
})
