/** Tests what a copy may replace, and how the versions of volumes change. */
import * as fs from 'node:fs'
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { includes } from '../../store/specs/volume-version.ts'
import { CopyNodes } from './testing/copy-nodes.ts'
import type { Identity } from '../../volumes/identity-file.ts'

const BACK = { fromNodeId: 'b', toNodeId: 'a' }
const MOVE = { containers: 'stopped', markSource: true } as const

/** Starts two nodes, of which `b` has a copy of `a`'s volume `db`. */
async function startWithCopy({ hasIdentities = true } = {}): Promise<CopyNodes> {
  const nodes = await CopyNodes.start()
  nodes.hasIdentities = hasIdentities
  nodes.write('a/db/file', 'rows')
  await nodes.copy()
  return nodes
}

async function identityOf(nodes: CopyNodes, node: string, name = 'db'): Promise<Identity> {
  return defined(await nodes.node(node).volumes.identities.read(name), 'an identity')
}

async function writeInContainer(nodes: CopyNodes, node: string, content: string): Promise<void> {
  const user = await nodes.use(node)
  nodes.write(`${node}/db/file`, content)
  await user[Symbol.asyncDispose]()
}

function read(nodes: CopyNodes, file: string): string {
  return fs.readFileSync(nodes.path(file), 'utf8')
}

function recreate(nodes: CopyNodes, directory: string): void {
  fs.renameSync(nodes.path(directory), nodes.path(directory.replace('/', '/.old-')))
  fs.mkdirSync(nodes.path(directory))
}

test('the source gets a new generation only when it can be written after a snapshot', async (t) => {
  await using nodes = await startWithCopy()
  const { version } = await identityOf(nodes, 'a')
  t.like(await identityOf(nodes, 'b'), { version, state: 'copy', otherNodeId: 'a' })
  t.deepEqual((await nodes.copy()).versions, { db: version })
  await writeInContainer(nodes, 'a', 'more')
  await writeInContainer(nodes, 'a', 'even more')
  t.like(await nodes.copy(), { versions: { db: { ...version, generation: 2 } } })
  nodes.write('a/db/file', 'edited on the host')
  t.like(await nodes.copy(), { versions: { db: { generation: 3 } } })
  await using user = await nodes.use('a')
  t.truthy(user)
  t.like(await nodes.copy(), { versions: { db: { generation: 4 } } })
  t.like(await identityOf(nodes, 'a'), { version: { generation: 5 } })

  await writeInContainer(nodes, 'b', 'diverged')
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS', message: /has diverged/ })
  t.like(await identityOf(nodes, 'a'), { version: { generation: 5 } })
})

test('a move leaves equal versions, and the old data never replaces the new', async (t) => {
  await using nodes = await startWithCopy()
  await nodes.copy(MOVE)
  const left = await identityOf(nodes, 'a')
  t.like(left, { state: 'leftover', otherNodeId: 'b' })
  const { version, takenMs } = left
  t.like(await identityOf(nodes, 'b'), { version, takenMs, state: 'copy' })
  await nodes.copy(BACK)
  t.like(await identityOf(nodes, 'a'), { version, takenMs, state: 'copy' })
  t.like(await identityOf(nodes, 'b'), { version, state: 'copy' })

  await writeInContainer(nodes, 'b', 'newer')
  const written = (await identityOf(nodes, 'b')).version
  t.true(includes(written, version) && written.branch !== version.branch)
  await nodes.restart('c')
  await nodes.copy({ fromNodeId: 'b', toNodeId: 'c' })
  await t.throwsAsync(nodes.copy({ toNodeId: 'c' }), { message: /is newer than the source/ })
  t.like(await nodes.copy(BACK), { keptAs: [] })
  t.is(read(nodes, 'a/db/file'), 'newer')
})

test('a copy of a different volume is refused, kept or replaced on request', async (t) => {
  await using nodes = await startWithCopy()
  const old = await identityOf(nodes, 'b')
  await nodes.node('a').volumes.remove('db')
  nodes.write('a/db/file', 'initialised')
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS', message: /a different volume/ })
  const [kept = ''] = (await nodes.copy({ existing: 'keep' })).keptAs
  t.is(read(nodes, `b/${kept}/file`), 'rows')
  t.deepEqual(nodes.node('b').volumes.identities.reports.get(kept), old)
  t.deepEqual(await nodes.inspect('b', kept, 'db'), ['copy', 'copy'])

  await nodes.node('a').volumes.remove('db')
  nodes.write('a/db/file', 'third')
  t.like(await nodes.copy({ existing: 'replace' }), { keptAs: [] })
  t.deepEqual((await identityOf(nodes, 'b')).version, (await identityOf(nodes, 'a')).version)
})

test('both nodes check again at the end of a copy', async (t) => {
  await using nodes = await startWithCopy()
  nodes.write('a/db/file', 'more')
  nodes.beforeStep = (step) => {
    const version = step.type === 'install' ? step.snapshots?.[0]?.version : undefined
    if (version !== undefined) Object.assign(version, { volumeId: 'other' })
  }
  await t.throwsAsync(nodes.copy(), { code: 'ABORTED', message: /a different volume/ })
  nodes.beforeStep = (step) => step.type === 'scan' && step.isFinal && recreate(nodes, 'a/db')
  await t.throwsAsync(nodes.copy({ containers: 'stopped' }), { message: /during the copy/ })
  t.is(read(nodes, 'b/db/file'), 'rows')
})

test('an identity belongs to its files, and returns with them', async (t) => {
  await using nodes = await startWithCopy()
  const { version } = await identityOf(nodes, 'a')
  recreate(nodes, 'a/db')
  fs.mkdirSync(nodes.path('a/db/lost+found'))
  t.deepEqual(await nodes.inspect('a', 'db'), ['missing'])
  await t.throwsAsync(nodes.copy(), { code: 'NOT_FOUND', message: /its disk is mounted/ })
  await writeInContainer(nodes, 'a', 'initialised')
  await t.throwsAsync(nodes.copy(), { message: /a different volume/ })

  fs.rmSync(nodes.path('a/db'), { recursive: true })
  fs.renameSync(nodes.path('a/.old-db'), nodes.path('a/db'))
  t.deepEqual((await identityOf(nodes, 'a')).version, version)
  await writeInContainer(nodes, 'a', 'rows')
  recreate(nodes, 'a/db')
  fs.cpSync(nodes.path('a/.old-db'), nodes.path('a/db'), { recursive: true })
  t.like(await nodes.copy(), { keptAs: [], versions: { db: { volumeId: version.volumeId } } })
})

test('a copy that was edited on the host starts a new branch', async (t) => {
  await using nodes = await startWithCopy()
  const { version } = await identityOf(nodes, 'b')
  nodes.write('b/db/own', '')
  t.deepEqual(await nodes.inspect('b', 'db'), ['other'])
  const ancestors = [{ branch: version.branch, generation: 1 }]
  t.like(nodes.node('b').volumes.identities.reports.get('db'), {
    state: 'changed',
    version: { ancestors },
  })
})

test('a volume whose identity is damaged becomes a different volume', async (t) => {
  await using nodes = await startWithCopy()
  nodes.write('b/.copies/db/identity', '[{"dir')
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS', message: /a different volume/ })
})

test('a damaged marker does not let a copy overwrite edits that were made on the host', async (t) => {
  await using nodes = await startWithCopy()
  nodes.write('b/db/file', 'edited on the host')
  truncateFiles(nodes.path('b/.copies/db/marker'))
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS' })
  t.is(read(nodes, 'b/db/file'), 'edited on the host')
})

test('a damaged record of an interrupted restore moves no other volume', async (t) => {
  await using nodes = await startWithCopy()
  for (const rest of ['db', '']) {
    nodes.write('b/.restored/db2/file', 'restored')
    nodes.write('b/.copies/db2/kept', rest)
    await nodes.restart('b')
    t.is(read(nodes, 'b/db/file'), 'rows')
    t.is(read(nodes, 'b/.copies/db2/kept.damaged'), rest)
  }
})

test('a restore starts a new branch, and can keep the old files', async (t) => {
  await using nodes = await startWithCopy()
  const { volumes } = nodes.node('b')
  const old = await identityOf(nodes, 'b')
  const fill = (directory: string): Promise<void> =>
    fs.promises.writeFile(`${directory}/file`, 'restored')
  const kept = defined(await volumes.replace('db', fill, { keepsOld: true }), 'the kept name')
  t.deepEqual([read(nodes, 'b/db/file'), read(nodes, `b/${kept}/file`)], ['restored', 'rows'])
  t.deepEqual(await identityOf(nodes, 'b', kept), old)
  const { version, state } = await identityOf(nodes, 'b')
  t.true(state === 'changed' && includes(version, old.version) && !includes(old.version, version))
  t.is(await volumes.replace('new', fill, { keepsOld: true }), undefined)
  t.not((await identityOf(nodes, 'b', 'new')).version.volumeId, version.volumeId)

  // Without the staged files, the restore fails after it has set the old ones aside.
  const unsubscribe = volumes.identities.onChange(() =>
    fs.rmSync(nodes.path('b/.restored/db'), { recursive: true, force: true }),
  )
  await t.throwsAsync(volumes.replace('db', fill, { keepsOld: true }), { code: 'ENOENT' })
  unsubscribe()
  t.deepEqual((await identityOf(nodes, 'b')).version, version)
  t.deepEqual([...volumes.identities.reports.keys()].toSorted(), ['db', kept, 'new'])
})

test('without identities, nothing new is stored, and an empty source replaces no files', async (t) => {
  await using nodes = await startWithCopy({ hasIdentities: false })
  await writeInContainer(nodes, 'a', 'more')
  t.deepEqual((await nodes.copy()).versions, {})
  t.false(['a', 'b'].some((node) => nodes.node(node).volumes.identities.hasFile('db')))
  fs.rmSync(nodes.path('a/db/file'))
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS', message: /the source is empty/ })
  const [kept] = (await nodes.copy({ existing: 'keep' })).keptAs
  t.is(read(nodes, `b/${kept}/file`), 'more')
})

test('an identity stays right in a swarm without identities', async (t) => {
  await using nodes = await startWithCopy()
  nodes.hasIdentities = false
  await writeInContainer(nodes, 'a', 'more')
  t.like(await nodes.copy(), { versions: { db: { generation: 2 } } })
  for (const path of ['a/db', 'a/.copies']) fs.rmSync(nodes.path(path), { recursive: true })
  nodes.write('a/db/file', 'other')
  await t.throwsAsync(nodes.copy(), { message: /it has an ID, and the source has none/ })
  await nodes.copy({ existing: 'replace' })
  t.false(nodes.node('b').volumes.identities.hasFile('db'))
})

test('an earlier copy is replaced by its original, but not by another copy', async (t) => {
  await using nodes = await startWithCopy({ hasIdentities: false })
  await nodes.restart('c')
  await writeInContainer(nodes, 'a', 'newer')
  await nodes.copy({ toNodeId: 'c' })
  await writeInContainer(nodes, 'a', 'newest')
  nodes.hasIdentities = true
  await t.throwsAsync(nodes.copy({ fromNodeId: 'b', toNodeId: 'c' }), { message: /may be newer/ })
  t.like(await identityOf(nodes, 'c'), {
    state: 'copy',
    otherNodeId: 'a',
    version: { generation: 0 },
  })
  t.like(await nodes.copy({ toNodeId: 'c' }), { keptAs: [] })
  t.is(read(nodes, 'c/db/file'), 'newest')
})

test('an original that was emptied before it had an identity is a different volume', async (t) => {
  await using nodes = await startWithCopy({ hasIdentities: false })
  // The new file is likely to get the inode of the old one.
  fs.rmSync(nodes.path('a/db/file'))
  nodes.write('a/db/file', 'initialised')
  nodes.hasIdentities = true
  await t.throwsAsync(nodes.copy(), { message: /a different volume/ })
})
