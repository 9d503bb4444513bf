import { execFileSync } from 'node:child_process'
import {
  linkSync,
  mkdirSync,
  readdirSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import { HOST_SECRET, RaceFixture, atEveryStep } from '../base/testing/file-races.ts'
import { unpackInRoot } from './tar-in.ts'
import { statInRoot, packPath, packRoot } from './tar-out.ts'

function makeFiles(root: string): void {
  mkdirSync(`${root}/data/inner`, { recursive: true })
  writeFileSync(`${root}/data/secret`, 'own', { mode: 0o640 })
  writeFileSync(`${root}/data/inner/secret`, 'inner')
  symlinkSync('/data', `${root}/link`)
}

/** Runs the system's tar on an archive and returns its output. */
function systemTar(input: Buffer, ...args: readonly string[]): string {
  return execFileSync('tar', ['-f', '-', ...args], { input, encoding: 'utf8' }).trim()
}

test.serial('the path determines the archive’s contents and entry names', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture.root)
  const names = async (tar: AsyncIterable<Uint8Array>): Promise<string> =>
    systemTar(await buffer(tar), '-t').replaceAll('\n', ' ')
  const allEntries = 'data/ data/inner/ data/inner/secret data/secret'
  const contents = './ ./inner/ ./inner/secret ./secret'
  const expected = {
    '/data': allEntries,
    '/data/.': contents,
    '/link/secret': 'secret',
    '/link': 'link',
    '/link/': 'link/ link/inner/ link/inner/secret link/secret',
    '/link/.': contents,
  }
  for (const [path, list] of Object.entries(expected)) {
    t.is(await names(packPath(fixture.root, path)), list, path)
  }
  t.is(await names(packRoot(fixture.root)), `${allEntries} link`)
  await t.throwsAsync(buffer(packPath(fixture.root, '/../host/secret')), { code: 'NOT_FOUND' })
})

test.serial('stat describes the file itself and reports a link’s target', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture.root)
  symlinkSync('../link/secret', `${fixture.root}/data/größe`)
  symlinkSync(`${fixture.host}/secret`, `${fixture.root}/out`)
  const stat = (path: string) => statInRoot(fixture.root, path)
  t.like(await stat('/link/secret'), {
    name: 'secret',
    sizeBytes: 3,
    mode: 0o100640,
    linkTarget: '',
  })
  t.like(await stat('/data/größe'), { name: 'größe', linkTarget: '/data/secret' })
  t.like(await stat('/out'), { name: 'out', linkTarget: `${fixture.host}/secret` })
  t.like(await stat('/link/'), { name: 'link', linkTarget: '' })
  t.like(await stat('/'), { name: '/' })
  for (const path of ['/none', '/out/']) await t.throwsAsync(stat(path), { code: 'NOT_FOUND' })
})

test.serial(
  'a backup restores every kind of file, including names that are not UTF-8',
  async (t) => {
    await using fixture = new RaceFixture()
    const [from, to] = [`${fixture.root}/from`, `${fixture.root}/to`]
    makeFiles(from)
    mkdirSync(to)
    linkSync(`${from}/data/secret`, `${from}/alias`)
    execFileSync('mkfifo', [`${from}/pipe`])
    for (const name of ['caf\xE9', '\xFF'.repeat(200)]) {
      writeFileSync(Buffer.from(`${from}/${name}`, 'latin1'), 'latin')
    }
    await unpackInRoot(to, '/', { tar: packPath(from, '/.'), noOverwriteDirNonDir: false })
    const script = String.raw`find . -printf '%p %M %n %s %l %Ts\n' | LC_ALL=C sort`
    const list = (cwd: string) => execFileSync('sh', ['-c', script], { cwd, encoding: 'latin1' })
    t.is(list(to), list(from))
    t.is(readdirSync(to).length, 6)
  },
)

test.serial(
  'the archive stays valid when files shrink or vanish while it is written',
  async (t) => {
    await atEveryStep(async ({ root }, race) => {
      makeFiles(root)
      const result = await race(
        () => buffer(packRoot(root)),
        () => {
          rmSync(`${root}/data/inner`, { recursive: true })
          rmSync(`${root}/link`)
          truncateSync(`${root}/data/secret`, 1)
        },
      )
      if (result.status === 'rejected') throw result.reason
      t.regex(systemTar(result.value, '-xO', 'data/secret'), /^o(wn|\0\0)?$/)
    })
  },
)

for (const [swapped, target] of [
  ['data', ''],
  ['data/inner', 'inner'],
  ['data/secret', 'secret'],
] as const) {
  test.serial(`the host is not read when ${swapped} is swapped for a symbolic link`, async (t) => {
    await atEveryStep(async (fixture, race) => {
      makeFiles(fixture.root)
      const result = await race(
        () => buffer(packPath(fixture.root, '/data')),
        () => fixture.swap(swapped, target),
      )
      if (result.status === 'rejected') throw result.reason
      t.false(result.value.includes(HOST_SECRET))
    })
  })
}

test.serial('stat does not see the host when a parent is swapped for a link', async (t) => {
  await atEveryStep(async (fixture, race) => {
    makeFiles(fixture.root)
    const result = await race(
      () => statInRoot(fixture.root, '/data/secret'),
      () => fixture.swap('data'),
    )
    if (result.status === 'rejected') t.like(result.reason, { code: 'NOT_FOUND' })
    else t.is(result.value.sizeBytes, 3)
  })
})

test.serial('a reader that stops early leaves no descriptor open', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture.root)
  writeFileSync(`${fixture.root}/data/inner/large`, Buffer.alloc(1024 * 1024, 'x'))
  const before = readdirSync('/proc/self/fd').length
  for await (const chunk of packPath(fixture.root, '/data')) {
    if (Buffer.from(chunk).includes('xxx')) break
  }
  t.is(readdirSync('/proc/self/fd').length, before)
})
