import { execFileSync } from 'node:child_process'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'
import { RaceFixture, atEveryStep } from '../base/testing/file-races.ts'
import { testRequiring } from '../base/testing/needs.ts'
import { listFileChanges } from './file-changes.ts'

/** Creates empty files with their parents; returns `directory`. */
function withFiles(directory: string, ...paths: readonly string[]): string {
  for (const path of paths) {
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), '')
  }
  return directory
}

async function listChanges(upper: string, ...layers: readonly string[]): Promise<string[]> {
  return (await listFileChanges(upper, layers)).map(({ kind, path }) => `${kind} ${path}`)
}

test.serial(
  'a file is reported as modified if a layer contains it, and as added otherwise',
  async (t) => {
    await using fixture = new RaceFixture()
    const low = withFiles(`${fixture.base}/low`, 'usr/low', 'etc/passwd')
    const high = withFiles(`${fixture.base}/high`, 'usr/high')
    withFiles(fixture.root, 'usr/low', 'usr/high', 'usr/größe', 'new/file', 'etc/hosts')
    t.deepEqual(await listChanges(fixture.root, low, high), [
      'added /new',
      'added /new/file',
      'modified /usr',
      'added /usr/größe',
      'modified /usr/high',
      'modified /usr/low',
    ])
  },
)

testRequiring('root', 'mounts').serial(
  'a whiteout deletes a file, even when it is in a layer',
  async (t) => {
    await using fixture = new RaceFixture()
    const low = withFiles(`${fixture.base}/low`, 'gone', 'again/file')
    const high = withFiles(`${fixture.base}/high`, 'other')
    withFiles(fixture.root, 'again/file')
    for (const path of [`${fixture.root}/gone`, `${high}/again`]) {
      execFileSync('mknod', [path, 'c', '0', '0'])
    }
    t.deepEqual(await listChanges(fixture.root, low, high), [
      'added /again',
      'added /again/file',
      'deleted /gone',
    ])
  },
)

test.serial(
  'a symbolic link in a layer does not reveal which files exist on the host',
  async (t) => {
    await using fixture = new RaceFixture()
    const layer = withFiles(`${fixture.base}/layer`, 'other')
    symlinkSync(fixture.host, `${layer}/out`)
    withFiles(fixture.root, 'out/secret')
    t.deepEqual(await listChanges(fixture.root, layer), ['modified /out', 'added /out/secret'])
  },
)

test.serial(
  'swapping a directory for a symbolic link does not list the host’s files',
  async (t) => {
    await atEveryStep(async (fixture, race) => {
      withFiles(fixture.root, 'data/own')
      const result = await race(
        () => listChanges(fixture.root),
        () => fixture.swap('data'),
      )
      if (result.status === 'rejected') throw result.reason
      t.notRegex(result.value.join('\n'), /secret/)
    })
  },
)

test.serial('changes are unavailable without an overlay', async (t) => {
  await using fixture = new RaceFixture()
  await t.throwsAsync(listFileChanges(`${fixture.root}/upper`, []), { code: 'UNAVAILABLE' })
})
