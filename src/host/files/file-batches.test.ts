import fs from 'node:fs'
import { execFileSync } from 'node:child_process'
import test from 'ava'
import { RaceFixture } from '../../base/testing/file-races.ts'
import { makeNode, setModifiedTime, setXattr } from '../system-calls.ts'
import { namedCalls, pooledCalls } from './file-calls.ts'
import { SMALL_FILE_BYTES, inspectFiles, listFiles } from './file-inspection.ts'
import { fileJobs } from './file-jobs.ts'
import { Directory } from './rooted-files.ts'
import { TreeWriter } from './tree-writer.ts'

const EVERYTHING = { readsXattrs: true, readsContent: true }

async function list(path, calls = pooledCalls) {
  await using directory = await Directory.openRoot(path, calls)
  return (await Array.fromAsync(listFiles(directory, EVERYTHING))).flat()
}

function smallFile(path, content, fields = {}) {
  const owner = { uid: process.getuid(), gid: process.getgid() }
  const entry = { type: 'file', path, linkPath: '', mode: 0o4750, modifiedSeconds: 5.25, ...owner }
  return { entry: { ...entry, ...fields }, content: Buffer.from(content) }
}

/** Returns the paths that were written step by step. */
async function write(path, files, calls = pooledCalls) {
  await using root = await Directory.openRoot(path, calls)
  const rules = { setsOwners: true, isSparse: true, makeNode, setXattr }
  await using writer = new TreeWriter(root, rules)
  const slowPaths = []
  for (const file of files) {
    await writer.addFile(file, async () => {
      slowPaths.push(file.entry.path)
      await writer.create(file.entry, await writer.locate(file.entry.path))
      await writer.write(file.content)
      await writer.end()
    })
  }
  await writer.finish()
  return slowPaths
}

test('the addon describes files as the system calls of Node do', async (t) => {
  await using fixture = new RaceFixture()
  const { root, host } = fixture
  for (let index = 0; index < 300; index++) fs.writeFileSync(`${root}/${index}`, String(index))
  fs.writeFileSync(Buffer.from(`${root}/\u00FF`, 'latin1'), '')
  fs.writeFileSync(`${root}/large`, Buffer.alloc(SMALL_FILE_BYTES + 1))
  fs.mkdirSync(`${root}/directory`)
  fs.symlinkSync(`${host}/secret`, `${root}/link`)
  fs.linkSync(`${root}/1`, `${root}/second`)
  execFileSync('mkfifo', [`${root}/pipe`])
  for (const path of [`${root}/2`, `${root}/directory`, `${host}/secret`])
    setXattr(Buffer.from(path), Buffer.from('user.\u00FE', 'latin1'), Buffer.of(0, 1))
  setModifiedTime(Buffer.from(`${root}/3`), -1_500_000_001n)
  const files = await list(root)
  t.deepEqual(
    files.map((file) => ({ ...file, content: undefined })),
    await list(root, namedCalls),
  )
  const unread = files.filter(({ content }) => content === undefined).map(({ name }) => name)
  t.deepEqual(unread, ['directory', 'large', 'link', 'pipe'])
  t.true(files.slice(0, 300).every(({ name, content }) => String(content) === name))
})

test('missing files are left out, and other errors are reported', async (t) => {
  await using fixture = new RaceFixture()
  await using root = await Directory.openRoot(fixture.root)
  t.truthy(fileJobs(root))
  const names = async (...given) =>
    (await Array.fromAsync(inspectFiles(root, given))).flat().map(({ name }) => name)
  t.deepEqual(await names('missing', '.'), ['.'])
  await t.throwsAsync(names('.', 'x'.repeat(256)), { code: 'ENAMETOOLONG' })
  await t.throwsAsync(names('../host'), { message: /single path component/ })
})

test('a batch creates the same files as single steps, and replaces links', async (t) => {
  await using fixture = new RaceFixture()
  const { root, host } = fixture
  const secret = fs.readFileSync(`${host}/secret`, 'utf8')
  const files = [
    smallFile('twice', 'first'),
    smallFile('link', 'own'),
    smallFile('empty', '', { mode: 0 }),
    smallFile('twice', 'second'),
    smallFile('marked', 'x', { xattrs: new Map([['user.a', Buffer.of(0, 1)]]) }),
    smallFile('holes', Buffer.alloc(8192)),
  ]
  for (const name of ['fast', 'slow']) {
    fs.mkdirSync(`${root}/${name}`)
    fs.symlinkSync(`${host}/secret`, `${root}/${name}/link`)
  }
  t.deepEqual(await write(`${root}/fast`, files), ['holes', 'link', 'twice'])
  t.is((await write(`${root}/slow`, files, namedCalls)).length, files.length)
  const describe = async (name) =>
    (await list(`${root}/${name}`)).map((file) => ({ ...file, ino: 0, ctimeNs: 0 }))
  t.deepEqual(await describe('fast'), await describe('slow'))
  t.is(fs.readFileSync(`${root}/fast/twice`, 'utf8'), 'second')
  t.is(fs.readFileSync(`${host}/secret`, 'utf8'), secret)
})

test('the last file of a name wins when an earlier batch has failed', async (t) => {
  await using fixture = new RaceFixture()
  fs.writeFileSync(`${fixture.root}/same`, 'old')
  const files = Array.from({ length: 150 }, (_, index) =>
    smallFile(index % 70 === 0 ? 'same' : `file${index}`, String(index)),
  )
  t.deepEqual(await write(fixture.root, files), ['same', 'same', 'same'])
  t.is(fs.readFileSync(`${fixture.root}/same`, 'utf8'), '140')
  t.is(fs.readdirSync(fixture.root).length, 148)
})

test('a file that a batch cannot complete fails with the error of the system', async (t) => {
  await using fixture = new RaceFixture()
  const bad = smallFile('bad', 'x', { xattrs: new Map([['unknown.a', Buffer.of(1)]]) })
  await t.throwsAsync(write(fixture.root, [smallFile('good', 'x'), bad]), { code: 'ENOTSUP' })
})
