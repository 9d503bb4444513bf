/** Tests that volumes start with the image's files and keep what containers write. */
import { chmod, mkdir, mkdtemp, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { Directory } from '../../host/files/rooted-files.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import { readXattrs, setXattr } from '../../host/system-calls.ts'
import { RaceFixture, atEveryStep } from '../../base/testing/file-races.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { copyTree } from '../../host/files/tree-copy.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { openSubpath, ensureVolumeDirectory } from './volumes.ts'

/** Creates a root with `/data` (mode 0700, one file) and a symlink `/link` to it. */
async function createFixture(t: ExecutionContext) {
  const base = await mkdtemp(join(tmpdir(), 'skein-volumes-'))
  t.teardown(() => rm(base, { recursive: true }))
  const root = join(base, 'rootfs')
  await mkdir(join(root, 'data'), { recursive: true })
  await writeFile(join(root, 'data/seed'), 'image')
  await chmod(join(root, 'data'), 0o700)
  await symlink('/data', join(root, 'link'))
  const queues = new SerialQueues()
  const context = (task: string) => {
    return {
      volumesDirectory: join(base, 'volumes'),
      taskDirectory: join(base, task),
      root,
      queues,
    }
  }
  const open = async (mount: Partial<MountSpec>, task = 'task'): Promise<string> => {
    await mkdir(join(base, task), { recursive: true })
    return ensureVolumeDirectory({ Type: 'volume', Target: '/data', ...mount }, context(task))
  }
  return { base, open }
}

test('a new volume has the files, owner and mode of the image’s directory', async (t) => {
  const { open } = await createFixture(t)
  for (const mount of [{ Source: 'named' }, {}, { Source: 'linked', Target: '/link' }]) {
    const directory = await open(mount)
    t.is(await readFile(join(directory, 'seed'), 'utf8'), 'image')
    t.is((await stat(directory)).mode & 0o777, 0o700)
  }
  const bare = await open({ Source: 'bare', VolumeOptions: { NoCopy: true } })
  await t.throwsAsync(stat(join(bare, 'seed')), { code: 'ENOENT' })
  t.truthy(await open({ Source: 'nowhere', Target: '/not/there' }))
})

test('a named volume is shared and persists; an anonymous one is per task', async (t) => {
  const { base, open } = await createFixture(t)
  const [first, second] = await Promise.all([
    open({ Source: 'db' }, 'a'),
    open({ Source: 'db' }, 'b'),
  ])
  t.is(first, second)
  await writeFile(join(first, 'seed'), 'changed')
  t.is(await readFile(join(await open({ Source: 'db' }, 'c'), 'seed'), 'utf8'), 'changed')
  const anonymous = await open({}, 'a')
  t.true(anonymous.startsWith(join(base, 'a/')))
  t.not(anonymous, await open({}, 'b'))
})

test('an interrupted initial copy is repeated, and other volumes are left unchanged', async (t) => {
  const { base, open } = await createFixture(t)
  const volumes = join(base, 'volumes')
  await mkdir(join(volumes, '.unfinished'), { recursive: true })
  await writeFile(join(volumes, '.unfinished/interrupted'), '')
  for (const name of ['interrupted', 'complete']) {
    await mkdir(join(volumes, name))
    await writeFile(join(volumes, name, 'seed'), 'im')
    await open({ Source: name })
  }
  t.is(await readFile(join(volumes, 'interrupted/seed'), 'utf8'), 'image')
  t.is(await readFile(join(volumes, 'complete/seed'), 'utf8'), 'im')
  t.false(existsSync(join(volumes, '.unfinished/interrupted')))
})

test('a subpath must be a directory inside the volume', async (t) => {
  const { base, open } = await createFixture(t)
  const directory = await open({ Source: 'db' })
  await mkdir(join(directory, 'part'))
  await symlink(base, join(directory, 'out'))
  const part = (subpath: string) => openSubpath(directory, subpath)
  await using opened = await part('part')
  t.is((await stat(opened.at('.'))).ino, (await stat(join(directory, 'part'))).ino)
  for (const path of ['none', 'seed', 'out']) {
    await t.throwsAsync(part(path), { message: `volume "db" has no directory "${path}"` })
  }
})

/** Populates the volume at the fixture's root from `image/data`. */
function populateVolume({ base }: RaceFixture): Promise<string> {
  const context = { volumesDirectory: base, taskDirectory: base, queues: new SerialQueues() }
  const mount = { Type: 'volume', Source: 'root', Target: '/data' } as const
  return ensureVolumeDirectory(mount, { ...context, root: join(base, 'image') })
}

testRequiring('root').serial(
  'a new volume keeps owners, times, links, holes and attributes',
  async (t) => {
    await using files = new RaceFixture()
    const data = join(files.base, 'image/data')
    mkdirSync(data, { recursive: true })
    const script = `mkdir deep; echo x >deep/tool; chown -R 7:8 .; chmod 4750 deep/tool; mkfifo pipe
    ln deep/tool alias; ln -s /etc link; truncate -s 9M hole; echo >"$(printf 'caf\\351')"
    find . -exec touch -h -d 2001-02-03T04:05:06.25 {} +`
    execFileSync('sh', ['-ec', script], { cwd: data })
    const capability = Buffer.from('0100000200040000000000000000000000000000', 'hex')
    setXattr(Buffer.from(join(data, 'alias')), 'security.capability', capability)
    await populateVolume(files)
    // A volume on another file system is populated by a different code path.
    const share = join(files.base, 'share')
    mkdirSync(share)
    await using image = await Directory.openRoot(data)
    await copyTree(image, share)
    const listing = String.raw`find . -printf '%p %M %U:%G %n %s %l %T@\n' | LC_ALL=C sort`
    const list = (cwd: string) => execFileSync('sh', ['-c', listing], { cwd, encoding: 'latin1' })
    for (const volume of [files.root, share]) {
      t.is(list(volume), list(data))
      t.is(statSync(join(volume, 'hole')).blocks, 0)
      const xattrs = readXattrs(Buffer.from(join(volume, 'deep/tool')))
      t.deepEqual(xattrs.get('security.capability'), capability)
    }
  },
)

test.serial('an interrupted copy is completed without following the volume’s links', async (t) => {
  await using files = new RaceFixture()
  for (const path of ['image/data/inner', 'image/data/zone', 'root/zone', '.unfinished']) {
    mkdirSync(join(files.base, path), { recursive: true })
  }
  const written = ['image/data/secret', 'image/data/inner/secret', 'image/data/zone/new']
  for (const path of [...written, 'root/zone/old', '.unfinished/root']) {
    writeFileSync(join(files.base, path), 'text')
  }
  for (const name of ['secret', 'inner'])
    symlinkSync(join(files.host, name), join(files.root, name))
  const before = files.hostState()
  await populateVolume(files)
  t.deepEqual(files.hostState(), before)
  for (const path of ['secret', 'inner/secret', 'zone/new', 'zone/old']) {
    t.is(await readFile(join(files.root, path), 'utf8'), 'text')
  }
})

test.serial(
  'a container that shares a new volume cannot redirect the copy to the host',
  async (t) => {
    await atEveryStep(async (files, race) => {
      mkdirSync(join(files.base, 'image/data/inner'), { recursive: true })
      for (const name of ['inner/secret', 'secret']) {
        writeFileSync(join(files.base, 'image/data', name), 'image')
      }
      const before = files.hostState()
      await using image = await Directory.openRoot(join(files.base, 'image/data'))
      await race(
        () => copyTree(image, files.root),
        () => {
          files.swap('inner', 'inner')
          if (existsSync(join(files.root, 'secret'))) return
          symlinkSync(join(files.host, 'secret'), join(files.root, 'secret'))
        },
      )
      t.deepEqual(files.hostState(), before)
    })
  },
)
