import fs from 'node:fs'
import test from 'ava'
import { RaceFixture } from '../base/testing/file-races.ts'
import { SMALL_FILE_BYTES } from '../host/files/file-inspection.ts'
import { unpackVolumeFiles } from './volume-tar-in.ts'
import { packVolumeFiles } from './volume-tar-out.ts'

const LARGE = Buffer.alloc(SMALL_FILE_BYTES + 1, 'x')

/** Restores a backup of `root`, in which `b` is replaced while the file before it is being sent. */
async function restoreWhileReplacing({ root, host }, content) {
  fs.writeFileSync(`${root}/a`, LARGE)
  fs.writeFileSync(`${host}/new`, content, { mode: 0o600 })
  /** @yields the backup */
  async function* archive() {
    for await (const chunk of packVolumeFiles(root)) {
      if (fs.existsSync(`${host}/new`)) fs.renameSync(`${host}/new`, `${root}/b`)
      yield chunk
    }
  }
  const target = fs.mkdtempSync(`${host}/restored`)
  await unpackVolumeFiles(target, archive())
  return target
}

test('a large file that is replaced does not get the mode or links of the old one', async (t) => {
  await using fixture = new RaceFixture()
  fs.writeFileSync(`${fixture.root}/b`, LARGE, { mode: 0o755 })
  fs.linkSync(`${fixture.root}/b`, `${fixture.root}/c`)
  const target = await restoreWhileReplacing(fixture, 'secret')
  t.is(fs.readFileSync(`${target}/b`, 'utf8'), 'secret')
  t.is(fs.statSync(`${target}/b`).mode & 0o777, 0o600)
  t.true(fs.readFileSync(`${target}/c`).equals(LARGE))
})

test('a small sparse file that is replaced is not mixed with the new one', async (t) => {
  await using fixture = new RaceFixture()
  fs.writeFileSync(`${fixture.root}/b`, 'old')
  fs.truncateSync(`${fixture.root}/b`, SMALL_FILE_BYTES)
  const old = fs.readFileSync(`${fixture.root}/b`)
  const target = await restoreWhileReplacing(fixture, LARGE)
  t.true(fs.readFileSync(`${target}/b`).equals(old))
  t.true(fs.statSync(`${target}/b`).blocks * 512 < SMALL_FILE_BYTES)
})
