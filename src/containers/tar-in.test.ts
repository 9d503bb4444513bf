import {
  lstatSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import test from 'ava'
import { RaceFixture, atEveryStep } from '../base/testing/file-races.ts'
import { testRequiring } from '../base/testing/needs.ts'
import { stream, buildTar, type Member } from '../image/testing/image-fixtures.ts'
import { unpackInRoot, type UnpackOptions } from './tar-in.ts'

function copyIn(
  root: string,
  members: readonly Member[],
  { path = '/', ...options }: Partial<UnpackOptions> & { readonly path?: string } = {},
): Promise<void> {
  return unpackInRoot(root, path, {
    tar: stream(buildTar(members)),
    noOverwriteDirNonDir: false,
    ...options,
  })
}

test.serial(
  'entries get their content, mode and time, and missing parents are created',
  async (t) => {
    await using fixture = new RaceFixture()
    await copyIn(fixture.root, [
      { path: 'größe/', type: 'directory', mode: 0o1750, modifiedSeconds: 1_000 },
      { path: 'größe/deep/file', content: 'text', mode: 0o4711, modifiedSeconds: 2_000 },
      { path: 'alias', type: 'hardlink', linkPath: 'größe/deep/file' },
      { path: 'link', type: 'symlink', linkPath: 'größe/deep', modifiedSeconds: 3_000 },
    ])
    t.is(readFileSync(`${fixture.root}/link/file`, 'utf8'), 'text')
    t.like(lstatSync(`${fixture.root}/größe`), { mode: 0o41750, mtimeMs: 1_000_000 })
    t.like(lstatSync(`${fixture.root}/alias`), { mode: 0o104711, mtimeMs: 2_000_000, nlink: 2 })
    t.like(lstatSync(`${fixture.root}/link`), { mtimeMs: 3_000_000 })
  },
)

test.serial(
  '".." cannot escape the target directory, and links cannot escape the root',
  async (t) => {
    await using fixture = new RaceFixture()
    const before = fixture.hostState()
    mkdirSync(`${fixture.root}/target`)
    symlinkSync('/target', `${fixture.root}/link`)
    symlinkSync('../../host', `${fixture.root}/target/out`)
    symlinkSync(`${fixture.host}/secret`, `${fixture.root}/target/secret`)
    const members = ['../../up', 'out/secret', 'secret'].map((path) => ({ path, content: 'new' }))
    await copyIn(fixture.root, members, { path: '/link' })
    for (const path of ['target/up', 'host/secret', 'target/secret']) {
      t.is(readFileSync(`${fixture.root}/${path}`, 'utf8'), 'new')
    }
    t.deepEqual(fixture.hostState(), before)
  },
)

testRequiring('root').serial(
  'files are owned by the owner in the archive, or by the given container user',
  async (t) => {
    await using fixture = new RaceFixture()
    await copyIn(fixture.root, [
      { path: 'etc/passwd', content: 'web:x:70:71::/:\n', uid: 5, gid: 6 },
    ])
    await copyIn(fixture.root, [{ path: 'owned', uid: 5, gid: 6 }], { owner: 'web' })
    t.like(lstatSync(`${fixture.root}/etc/passwd`), { uid: 5, gid: 6 })
    t.like(lstatSync(`${fixture.root}/owned`), { uid: 70, gid: 71 })
  },
)

test.serial('a rejected entry removes nothing and leaves no descriptor open', async (t) => {
  await using fixture = new RaceFixture()
  await copyIn(fixture.root, [{ path: 'data/file', content: 'kept' }])
  const before = readdirSync('/proc/self/fd').length
  const truncated = stream(
    buildTar([{ path: 'cut', content: 'x'.repeat(2_000) }]).subarray(0, 1_000),
  )
  const cases: readonly [Member, Parameters<typeof copyIn>[2], RegExp][] = [
    [
      { path: 'data' },
      { noOverwriteDirNonDir: true },
      /overwrite directory "\/data" with non-directory/,
    ],
    [
      { path: 'data/file', type: 'directory' },
      { noOverwriteDirNonDir: true },
      /overwrite non-directory/,
    ],
    [{ path: '.' }, { path: '/data' }, /root is not a directory/],
    [{ path: 'data/file', type: 'hardlink', linkPath: 'none' }, {}, /none does not exist/],
    [{ path: 'data/file', type: 'hardlink', linkPath: 'data/file' }, {}, /points to itself/],
    [{ path: 'data/file/below' }, {}, /parent data\/file is not a directory/],
    [{ path: 'x' }, { path: '/data/file' }, /extraction point is not a directory/],
    [{ path: 'x' }, { path: '/none' }, /Could not find the file \/none/],
    [{ path: 'x' }, { tar: truncated }, /truncated/],
  ]
  for (const [member, options, message] of cases) {
    await t.throwsAsync(copyIn(fixture.root, [member], options), { message })
  }
  t.is(readFileSync(`${fixture.root}/data/file`, 'utf8'), 'kept')
  t.is(readdirSync('/proc/self/fd').length, before)
})

/**
 * For each case: the entries to copy, the path that is swapped for a link during the copy, and the
 * link's target on the host.
 */
const RACES: Readonly<Record<string, readonly [readonly Member[], string, string]>> = {
  'a new directory': [[{ path: 'new', type: 'directory', mode: 0o777 }], 'new', 'secret'],
  'a new pipe': [[{ path: 'new', type: 'fifo', mode: 0o666 }], 'new', 'secret'],
  'a new file': [[{ path: 'new', content: 'x', mode: 0o666 }], 'new', 'secret'],
  'an implied parent': [[{ path: 'new/inner/secret', content: 'x' }], 'new', ''],
  'a directory that is being replaced': [[{ path: 'old', content: 'x' }], 'old', ''],
  'a subdirectory that is being removed': [[{ path: 'old', content: 'x' }], 'old/inner', 'inner'],
  'the parent of a hard link’s target': [
    [{ path: 'new', type: 'hardlink', linkPath: 'old/secret' }],
    'old',
    '',
  ],
}

for (const [name, [members, swapped, target]] of Object.entries(RACES)) {
  test.serial(`the host is untouched when ${name} is swapped for a symbolic link`, async (t) => {
    await atEveryStep(async (fixture, race) => {
      mkdirSync(`${fixture.root}/old/inner`, { recursive: true })
      for (const file of ['secret', 'inner/secret'])
        writeFileSync(`${fixture.root}/old/${file}`, '')
      const before = fixture.hostState()
      await race(
        () => copyIn(fixture.root, members),
        () => fixture.swap(swapped, target),
      )
      t.deepEqual(fixture.hostState(), before)
    })
  })
}
