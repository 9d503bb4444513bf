import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { execFileSync } from 'node:child_process'
import test from 'ava'
import { namedCalls } from './file-calls.ts'
import { Directory, findInRoot, openFile, openInRoot, readTextInRoot } from './rooted-files.ts'
import { RaceFixture, atEveryStep } from '../../base/testing/file-races.ts'

function makeFiles({ root, host }: RaceFixture): void {
  mkdirSync(`${root}/etc`)
  writeFileSync(`${root}/etc/passwd`, 'own')
  execFileSync('mkfifo', [`${root}/pipe`])
  const links = {
    up: '../../..',
    absolute: '/etc',
    beside: '../host/secret',
    host: `${host}/secret`,
    loop: 'loop',
  }
  for (const [name, target] of Object.entries(links)) symlinkSync(target, `${root}/${name}`)
}

test.serial('a root whose files are reached by name still confines links', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture)
  await using root = await Directory.openRoot(fixture.root, namedCalls)
  await using location = await root.find('up/absolute/passwd', { followsLast: true })
  await using file = await openFile(location)
  t.is(await file?.readFile('utf8'), 'own')
  await t.throwsAsync(root.find('beside', { followsLast: true }), { code: 'NOT_FOUND' })
})

test.serial('links and .. are resolved inside the root', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture)
  for (const path of ['/absolute/passwd', 'up/etc/passwd', '/etc/../../etc/passwd']) {
    await using location = await findInRoot(fixture.root, path, { followsLast: true })
    t.is(location.path, 'etc/passwd')
    t.is(await readTextInRoot(fixture.root, path), 'own')
  }
  await using link = await findInRoot(fixture.root, '/host', { followsLast: false })
  t.true(link.stats?.isSymbolicLink())
  t.is(await openFile(link), undefined)
})

test.serial('a path that does not lead to a regular file reads as empty', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture)
  for (const path of ['/host', '/beside', '/loop', '/etc', '/pipe', '/none/passwd', '/pipe/x']) {
    t.is(await readTextInRoot(fixture.root, path), '', path)
  }
})

test.serial('failed lookups report the reason, and no lookup leaks a descriptor', async (t) => {
  await using fixture = new RaceFixture()
  makeFiles(fixture)
  const before = readdirSync('/proc/self/fd').length
  const find = (path: string) => findInRoot(fixture.root, path, { followsLast: true })
  await t.throwsAsync(find('/etc/none/x'), { code: 'NOT_FOUND', message: /no such file/ })
  await t.throwsAsync(find('/etc/passwd/x'), { code: 'NOT_FOUND', message: /not a directory/ })
  await t.throwsAsync(find('/loop'), { code: 'INVALID_ARGUMENT', message: /too many symbolic/ })
  t.is(await openInRoot(fixture.root, '/etc/passwd'), undefined)
  for (const path of ['/', '/absolute/passwd']) await (await find(path))[Symbol.asyncDispose]()
  t.is(readdirSync('/proc/self/fd').length, before)
})

for (const [swapped, target] of [
  ['etc', ''],
  ['etc/secret', 'secret'],
] as const) {
  test.serial(`the host is not read when ${swapped} is swapped for a symbolic link`, async (t) => {
    await atEveryStep(async (fixture, race) => {
      mkdirSync(`${fixture.root}/etc`)
      writeFileSync(`${fixture.root}/etc/secret`, 'own')
      const result = await race(
        () => readTextInRoot(fixture.root, '/etc/secret'),
        () => fixture.swap(swapped, target),
      )
      t.regex(result.status === 'fulfilled' ? result.value : String(result.reason), /^(own)?$/)
    })
  })
}
