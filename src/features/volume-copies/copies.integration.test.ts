import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import test from 'ava'
import koffi from 'koffi'
import { systemClock } from '../../base/clock.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { makeNode, readXattrs, setXattr } from '../../host/system-calls.ts'
import { CHUNK_METHODS } from '../../image/chunks/transfer/chunk-protocol.ts'
import { CopyNodes } from './testing/copy-nodes.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import { decodeManifest } from '../../volumes/scanning/manifest.ts'
import { SEGMENT_BYTES, keyOf } from '../../volumes/scanning/segments.ts'
import { tracksWrites } from '../../volumes/scanning/settling.ts'
import { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import type { Step } from './messages.ts'
import { COPY_METHOD } from './methods.ts'
import { at } from '../../base/assert.ts'

const MB = 1_000_000
const { signal } = new AbortController()

function overwrite(path: string, position: number, bytes: Uint8Array): void {
  const file = fs.openSync(path, 'r+')
  fs.writeSync(file, bytes, 0, bytes.length, position)
  fs.closeSync(file)
}

/** Maps the first page of a file, and reads it. */
function mapPage(path: string): { fill: (byte: number) => unknown } {
  const libc = koffi.load(null)
  const mmap = libc.func('void *mmap(void *, size_t, int, int, int, int64_t)')
  const memset = libc.func('void *memset(void *, int, size_t)')
  const file = fs.openSync(path, 'r+')
  const page: unknown = mmap(null, 4_096, 3, 1, file, 0)
  fs.closeSync(file)
  koffi.decode(page, 'uint8_t')
  return { fill: (byte): unknown => memset(page, byte, 4_096) }
}

/** Describes a tree with find(1), which shares no code with the copier. */
function describeTree(root: string): string[] {
  const format = String.raw`%p %y %m %U:%G %T@ %n %l\0`
  const text = execFileSync('find', ['.', '-printf', format], { cwd: root, encoding: 'latin1' })
  return text.split('\0').toSorted()
}

function hasSameContent(nodes: CopyNodes, file: string): boolean {
  return fs.readFileSync(nodes.path(`a/${file}`)).equals(fs.readFileSync(nodes.path(`b/${file}`)))
}

testRequiring('root', 'mounts')('a copy has the same files, metadata and labels', async (t) => {
  await using nodes = await CopyNodes.start()
  await nodes.node('a').volumes.create({ name: 'db', labels: { tier: 'data' } })
  await nodes.node('a').volumes.create({ name: 'empty' })
  const path = (name: string): Buffer => Buffer.from(nodes.path(`a/db/${name}`), 'latin1')
  for (const name of ['dir/file', '.wh.x', 'line\nbreak', 'sparse'])
    nodes.write(`a/db/${name}`, name)
  fs.writeFileSync(path('\u00FF\u00FE'), '')
  fs.linkSync(path('dir/file'), path('link'))
  fs.symlinkSync('/etc/passwd', path('symlink'))
  fs.lchownSync(path('symlink'), 7, 8)
  makeNode(path('fifo'), 0o640, { type: 'fifo' })
  overwrite(nodes.path('a/db/sparse'), 2 ** 36, Buffer.from('far'))
  fs.truncateSync(nodes.path('a/db/sparse'), 2 ** 37)
  for (const name of ['.', 'dir/file']) fs.chownSync(path(name), 999, 70_000)
  fs.chmodSync(path('.'), 0o2750)
  fs.chmodSync(path('dir/file'), 0o4511)
  execFileSync('touch', ['-d', '1960-01-01 00:00:00.123456789', nodes.path('a/db/.wh.x')])
  for (const name of ['dir', 'link']) setXattr(path(name), 'user.note', Buffer.of(0, 255))
  makeNode(path('disk'), 0o666, { type: 'blockDevice', major: 4000, minor: 1 })

  t.like(await nodes.copy({ volumes: ['db', 'empty'] }), { skippedFiles: 1 })
  const expected = describeTree(nodes.path('a/db')).filter((line) => !line.startsWith('./disk'))
  t.deepEqual(describeTree(nodes.path('b/db')), expected)
  t.deepEqual(describeTree(nodes.path('b/empty')), describeTree(nodes.path('a/empty')))
  t.true(hasSameContent(nodes, 'db/link'))
  t.like(fs.statSync(nodes.path('b/db/sparse')), { size: 2 ** 37 })
  t.true(fs.statSync(nodes.path('b/db/sparse')).blocks < 100)
  for (const name of ['dir', 'link'])
    t.deepEqual(
      readXattrs(Buffer.from(nodes.path(`b/db/${name}`))).get('user.note'),
      Buffer.of(0, 255),
    )
  t.like(await nodes.node('b').volumes.find('db'), {
    labels: { tier: 'data' },
    copy: { nodeId: 'a' },
  })
  t.deepEqual(await nodes.inspect('b', 'db', 'empty', 'other'), ['copy', 'copy', 'missing'])
  const inspectFrom = (...sourceNodeIds: string[]) =>
    nodes.copier.inspect('b', ['db'], { signal: new AbortController().signal, sourceNodeIds })
  t.deepEqual([await inspectFrom('c', 'a'), await inspectFrom('c')], [['copy'], ['other']])
})

test('only changes are sent, and a large file is patched in place', async (t) => {
  await using nodes = await CopyNodes.start()
  const dump = randomBytes(MB)
  nodes.write('a/db/table', randomBytes(SEGMENT_BYTES + MB))
  nodes.write('a/db/dump', dump)
  nodes.write('a/db/gone', 'x')
  await nodes.copy()
  const inodeOf = (file: string): number => fs.statSync(nodes.path(file)).ino
  const [root, table] = [inodeOf('b/db'), inodeOf('b/db/table')]

  t.true((await nodes.copy()).sentBytes < 1_000)
  t.is(inodeOf('b/db'), root)

  overwrite(nodes.path('a/db/table'), SEGMENT_BYTES - 10, randomBytes(20))
  fs.appendFileSync(nodes.path('a/db/table'), 'more')
  nodes.write('a/db/renamed', Buffer.concat([Buffer.from('shifted'), dump]))
  for (const name of ['dump', 'gone']) fs.rmSync(nodes.path(`a/db/${name}`))
  t.true((await nodes.copy()).sentBytes < 300_000)
  t.is(inodeOf('b/db/table'), table)
  t.true(hasSameContent(nodes, 'db/table') && hasSameContent(nodes, 'db/renamed'))
  t.deepEqual(describeTree(nodes.path('b/db')), describeTree(nodes.path('a/db')))
  const summary = (await tracksWrites(nodes.directory)) ? ['scan-summary'] : []
  t.deepEqual(fs.readdirSync(nodes.path('b/.copies/db')), ['marker', 'scan', ...summary])
})

test('an unchanged volume is recognised, and a later edit on either node is not missed', async (t) => {
  await using nodes = await CopyNodes.start()
  for (const name of ['one', 'two', 'sub/three']) nodes.write(`a/db/${name}`, 'rows')
  await nodes.copy()
  // On other file systems, the destination has no summary until it has read its files.
  if (!(await tracksWrites(nodes.directory))) await nodes.copy()
  const scans: Step[] = []
  nodes.beforeStep = (step) => step.type === 'scan' && scans.push(step)
  t.like(await nodes.copy(), { sentBytes: 0, sizeBytes: 12 })
  t.true(scans.every((step) => step.type === 'scan' && typeof step.held?.[0] === 'string'))

  nodes.beforeStep = async (step) => {
    if (step.type !== 'scan' || !step.isFinal) return
    await using user = await nodes.use('a')
    t.truthy(user)
    nodes.write('a/db/one', 'ROWS')
  }
  await nodes.copy()
  t.true(hasSameContent(nodes, 'db/one'))

  nodes.beforeStep = () => undefined
  nodes.write('b/db/two', 'ROWS')
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS' })
  await nodes.copy({ existing: 'replace' })
  t.true(hasSameContent(nodes, 'db/two'))
  t.deepEqual(describeTree(nodes.path('b/db')), describeTree(nodes.path('a/db')))
})

test('a file that has a hard link outside the volume is not patched', async (t) => {
  await using nodes = await CopyNodes.start()
  const original = randomBytes(300_000)
  nodes.write('a/db/table', original)
  await nodes.copy()
  fs.linkSync(nodes.path('b/db/table'), nodes.path('b/.backup'))
  nodes.write('a/db/table', Buffer.concat([original, Buffer.from('more')]))
  await nodes.copy({ existing: 'replace' })
  t.true(hasSameContent(nodes, 'db/table'))
  t.true(fs.readFileSync(nodes.path('b/.backup')).equals(original))
})

test('the copy is the volume at the final pass, whatever happens before and after', async (t) => {
  await using nodes = await CopyNodes.start()
  const [first, final] = [randomBytes(100_000), randomBytes(100_000)]
  for (const name of ['restored', 'changed']) nodes.write(`a/db/${name}`, first)
  const writeBoth = (restored: Uint8Array, changed: Uint8Array): void => {
    nodes.write('a/db/restored', restored)
    nodes.write('a/db/changed', changed)
  }
  nodes.beforeStep = (step) => {
    if (step.type === 'fetch') writeBoth(randomBytes(100_000), randomBytes(10))
    if (step.type === 'scan' && step.isFinal) writeBoth(first, final)
  }
  await nodes.copy()
  t.true(fs.readFileSync(nodes.path('b/db/restored')).equals(first))
  t.true(fs.readFileSync(nodes.path('b/db/changed')).equals(final))
})

test('a write through a memory mapping is noticed, even to a page that is already dirty', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/file', 'x'.repeat(4_096))
  const page = mapPage(nodes.path('a/db/file'))
  page.fill(1)
  // With this clock, the file seems to have been unchanged for a long time.
  const clock = { ...systemClock, wallMs: () => Date.now() + 60_000 }
  const paths = { root: nodes.path('a/db'), scanFile: nodes.path('a/.scan') }
  const scanner = await VolumeScanner.open(clock, paths)
  const keys = async (): Promise<unknown> =>
    (await scanner.scan({ signal })).entries.at(1)?.segments[0]?.keys
  t.is(await keys(), keyOf(Buffer.alloc(4_096, 1)))
  while (Date.now() < fs.statSync(nodes.path('a/db/file')).ctimeMs + 20) await setTimeout(1)
  page.fill(2)
  t.is(await keys(), keyOf(Buffer.alloc(4_096, 2)))
})

test('a write to a received file is noticed on tmpfs, where it leaves the ctime unchanged', async (t) => {
  const tmpfs = fs.mkdtempSync('/dev/shm/skein-copies-')
  t.teardown(() => fs.rmSync(tmpfs, { recursive: true }))
  await using nodes = await CopyNodes.start({ b: tmpfs })
  nodes.write('a/db/file', 'x'.repeat(4_096))
  await nodes.copy()
  mapPage(nodes.path('b/db/file')).fill(1)
  await nodes.copy({ fromNodeId: 'b', toNodeId: 'a', existing: 'replace' })
  t.true(fs.readFileSync(nodes.path('a/db/file')).equals(Buffer.alloc(4_096, 1)))
})

test('an interrupted copy resumes after a restart, even if the volume has changed', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/table', randomBytes(4 * MB))
  const interrupted = t.throwsAsync(nodes.copy(), { code: 'UNAVAILABLE' })
  while (nodes.network.totalBytes < 1.1 * MB) await setTimeout(1)
  await nodes.restart('b')
  await interrupted
  t.deepEqual(await nodes.inspect('b', 'db'), ['missing'])
  overwrite(nodes.path('a/db/table'), 0, Buffer.from('changed'))
  t.true((await nodes.copy()).sentBytes < 3.9 * MB)
  t.true(hasSameContent(nodes, 'db/table'))
})

test('pruning frees the data of an interrupted copy, but not of a running one', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/table', randomBytes(MB))
  const prune = () => nodes.node('b').volumes.pruneInterruptedCopies()
  nodes.beforeStep = async ({ type }) => {
    if (type !== 'build') return
    t.is(await prune(), 0)
    await nodes.restart('b')
  }
  await t.throwsAsync(nodes.copy())
  t.true((await prune()) >= MB)
  t.deepEqual(fs.readdirSync(nodes.path('b/.copies/db')), [])
  nodes.beforeStep = prune
  await nodes.copy()
  t.true(hasSameContent(nodes, 'db/table'))
})

test('other data is replaced or renamed only on request, and provides chunks', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/table', randomBytes(MB))
  await nodes.copy()
  {
    await using user = await nodes.use('b')
    t.truthy(user)
    await t.throwsAsync(nodes.copy({ existing: 'replace' }), { message: /^node b: .* is in use/ })
  }
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS' })
  overwrite(nodes.path('b/db/table'), 0, Buffer.from('diverged'))
  const { keptAs, sentBytes } = await nodes.copy({ existing: 'keep' })
  t.true(sentBytes < 200_000)
  t.true(hasSameContent(nodes, 'db/table'))
  t.regex(fs.readFileSync(nodes.path(`b/${keptAs[0]}/table`), 'latin1'), /^diverged/)

  nodes.write('b/db/edited-on-the-host', '')
  await t.throwsAsync(nodes.copy(), { code: 'ALREADY_EXISTS' })
  t.like(await nodes.copy({ existing: 'replace' }), { keptAs: [] })
  t.deepEqual(fs.readdirSync(nodes.path('b/db')), ['table'])
})

test('a copy is not installed after it was cancelled, or after the destination was used', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/file', 'new')
  nodes.write('b/db/file', 'old')
  const controller = new AbortController()
  nodes.beforeStep = ({ type }) => type === 'build' && controller.abort()
  await t.throwsAsync(nodes.copy({ existing: 'replace' }, controller.signal), { code: 'ABORTED' })
  nodes.beforeStep = async ({ type }) =>
    type === 'install' && (await nodes.use('b'))[Symbol.asyncDispose]()
  await t.throwsAsync(nodes.copy({ existing: 'keep' }), { message: /was used or changed/ })
  t.is(fs.readFileSync(nodes.path('b/db/file'), 'utf8'), 'old')
})

test('a move fails if the source is used, and otherwise leaves a copy behind', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/file', 'rows')
  const move = { containers: 'stopped', markSource: true } as const
  nodes.beforeStep = async ({ type }) =>
    type === 'build' && (await nodes.use('a'))[Symbol.asyncDispose]()
  await t.throwsAsync(nodes.copy(move), { message: /was used during the move/ })
  t.deepEqual(await nodes.inspect('b', 'db'), ['missing'])
  nodes.beforeStep = () => undefined
  await nodes.copy(move)
  t.deepEqual(await nodes.inspect('a', 'db'), ['copy'])
  nodes.write('b/db/file', 'more rows')
  await nodes.copy({ ...move, fromNodeId: 'b', toNodeId: 'a' })
  t.true(hasSameContent(nodes, 'db/file'))
})

test('an installation that was interrupted is finished before the volume is used', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/table', randomBytes(MB))
  nodes.write('a/logs/file', 'old')
  await nodes.copy({ volumes: ['db', 'logs'] })
  overwrite(nodes.path('a/db/table'), 5, Buffer.from('new'))
  nodes.write('a/logs/file', 'new')
  // Without its patches, the installation stops after it has swapped the first directory.
  const [patches, hidden] = [nodes.path('b/.copies/db/incoming/patches'), nodes.path('b/.hidden')]
  nodes.beforeStep = ({ type }) => type === 'install' && fs.renameSync(patches, hidden)
  await t.throwsAsync(nodes.copy({ volumes: ['db', 'logs'] }), { message: /ENOENT/ })
  await t.throwsAsync(nodes.use('b'), { code: 'ENOENT' })
  fs.renameSync(hidden, patches)
  await nodes.restart('b')
  t.true(hasSameContent(nodes, 'db/table') && hasSameContent(nodes, 'logs/file'))
  t.deepEqual(await nodes.inspect('b', 'db', 'logs'), ['copy', 'copy'])
})

test('truncated patches are named, and never reach the volume', async (t) => {
  await using nodes = await CopyNodes.start()
  const old = randomBytes(MB)
  nodes.write('a/db/table', old)
  await nodes.copy()
  overwrite(nodes.path('a/db/table'), 5, Buffer.from('new'))
  nodes.beforeStep = ({ type }) =>
    type === 'install' && truncateFiles(nodes.path('b/.copies/db/incoming/patches'))
  const message = /patches is damaged; delete \S+db\.json, then/
  await t.throwsAsync(nodes.copy(), { message })
  await nodes.restart('b')
  await t.throwsAsync(nodes.node('b').volumes.copies.beforeRead('db'), { message })
  t.true(old.equals(fs.readFileSync(nodes.path('b/db/table'))))
  fs.rmSync(nodes.path('b/.copies/.journals/db.json'))
  nodes.beforeStep = () => undefined
  await nodes.copy()
  t.true(hasSameContent(nodes, 'db/table'))
})

test('truncated scans and partly received data are replaced', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/small', 'rows')
  await nodes.copy()
  nodes.write('a/db/table', randomBytes(4 * MB))
  const interrupted = t.throwsAsync(nodes.copy())
  while (nodes.network.totalBytes < 1.1 * MB) await setTimeout(1)
  await nodes.restart('b')
  await interrupted
  for (const kind of ['*/.copies/db/scan', 'b/.copies/db/incoming/**'])
    truncateFiles(nodes.path(kind))
  await nodes.copy()
  t.true(hasSameContent(nodes, 'db/table') && hasSameContent(nodes, 'db/small'))
})

test('only a manager starts a copy, and only its destination gets the data', async (t) => {
  await using nodes = await CopyNodes.start()
  nodes.write('a/db/file', 'secret')
  const { copies } = nodes.node('a')
  const step = {
    type: 'send',
    volumes: ['db'],
    toNodeId: 'c',
    containers: 'pause',
    index: 0,
  } as const
  await t.throwsAsync(
    nodes.meshOf('c').request('a', COPY_METHOD, { type: 'start', id: 'x', step }),
    {
      code: 'PERMISSION_DENIED',
    },
  )
  nodes.beforePack = async (request) => {
    await t.throwsAsync(copies.onPackRequest(request, 'c'), { code: 'UNAVAILABLE' })
    for (const wrong of [{ volume: 'other' }, { parts: [{ entry: 9, segment: 0, chunks: [0] }] }])
      await t.throwsAsync(copies.onPackRequest({ ...request, ...wrong }, 'b'), {
        code: 'INVALID_ARGUMENT',
      })
  }
  nodes.beforeStep = async (next) => {
    if (next.type !== 'fetch') return
    const query = nodes.network
      .node('c')
      .request('a', CHUNK_METHODS.layer, { diffId: at(next.manifests, 0) }, { signal })
    await t.throwsAsync(query, { code: 'PERMISSION_DENIED' })
  }
  t.plan(6)
  await nodes.copy()
})

test('volumes that are missing or on other storage are refused', async (t) => {
  await using nodes = await CopyNodes.start()
  await t.throwsAsync(nodes.copy(), {
    code: 'NOT_FOUND',
    message: 'node a: get db: no such volume',
  })
  await t.throwsAsync(nodes.copy({ volumes: ['../db'] }), { code: 'INVALID_ARGUMENT' })
  await nodes.node('a').volumes.create({ name: 'db', options: { type: 'nfs', device: ':/db' } })
  await t.throwsAsync(nodes.copy(), { message: /on mounted storage/ })
})

test('a manifest must describe a proper tree', async (t) => {
  const metadata = { mode: 0o644, uid: 0, gid: 0, modifiedNs: '0', linkPath: '', xattrs: [] }
  const file: Entry = { ...metadata, path: './new', type: 'file', sizeBytes: 0, segments: [] }
  const valid: Entry[] = [
    { ...file, path: '.', type: 'directory' },
    { ...file, path: './link', type: 'symlink', linkPath: '/etc' },
  ]
  const decode = (entry: Partial<Entry>): Promise<unknown> =>
    decodeManifest(
      [{}, ...valid, { ...file, ...entry }].map((line) => Buffer.from(`${JSON.stringify(line)}\n`)),
    )
  await t.notThrowsAsync(decode({}))
  const segments = [{ index: 0, keys: keyOf(Buffer.from('four')) }]
  const invalid: readonly Partial<Entry>[] = [
    ...['./..', './../x', '/etc/x', './link/passwd', './link', './a', './z/b', './a\0'].map(
      (path) => ({
        path,
      }),
    ),
    { type: 'hardlink', linkPath: '/etc/passwd' },
    { type: 'hardlink', linkPath: './link/passwd' },
    { type: 'hardlink', linkPath: '.' },
    { sizeBytes: 3, segments },
    { sizeBytes: -1 },
  ]
  for (const entry of invalid) await t.throwsAsync(decode(entry), { code: 'INVALID_ARGUMENT' })
})
