import { hash } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { loadNative } from '../../host/addon.ts'
import { SMALL_FILE_BYTES, type FileInfo } from '../../host/files/file-inspection.ts'
import { setXattr } from '../../host/system-calls.ts'
import { Chunker } from '../../image/chunks/chunker.ts'
import { EntryListBuilder } from './entry-list.ts'
import type { Entry } from './entry.ts'
import { decodeManifest, encodeManifest } from './manifest.ts'
import { KEY_LENGTH, keyOf, splitIntoChunks } from './segments.ts'
import { tracksWrites } from './settling.ts'
import { TreeChecksum } from './tree-checksum.ts'
import { VolumeScanner } from './volume-scanner.ts'
import { walkTree, type FileBatch } from './tree-walk.ts'

const URGENT = { signal: new AbortController().signal, isUrgent: true }

function makeTree(t: ExecutionContext): string {
  const root = fs.mkdtempSync(join(tmpdir(), 'skein-scan-'))
  t.teardown(() => fs.rmSync(root, { recursive: true }))
  fs.mkdirSync(join(root, 'a/empty'), { recursive: true })
  for (const name of ['a/file', 'a.txt', 'b']) fs.writeFileSync(join(root, name), 'rows')
  fs.linkSync(join(root, 'a/file'), join(root, 'c'))
  fs.symlinkSync('b', join(root, 'link'))
  return root
}

function openScanner(root: string): Promise<VolumeScanner> {
  return VolumeScanner.open(systemClock, { root, scanFile: `${root}.none` })
}

test('manifests and fingerprints have the order and the fields of release 0.3.0', async (t) => {
  const { entries } = await (await openScanner(makeTree(t))).scan(URGENT)
  t.deepEqual(
    [...entries].map(({ path, type, linkPath }) => `${path} ${type} ${linkPath}`.trim()),
    [
      ...['. directory', './a directory', './a/empty directory', './a/file file', './a.txt file'],
      ...['./b file', './c hardlink ./a/file', './link symlink b'],
    ],
  )
  const builder = new EntryListBuilder()
  for (const entry of [...entries].slice(3, 4))
    builder.add({ ...entry, mode: 1, uid: 2, gid: 3, modifiedNs: '4' })
  const file = builder.finish()
  const metadata =
    '"path":"./a/file","type":"file","mode":1,"uid":2,"gid":3,"modifiedNs":"4","sizeBytes":4,"linkPath":""'
  t.is(
    String(encodeManifest({ entries: file }).subarray(0, 1_000)),
    `{}\n{${metadata},"xattrs":[],"segments":[{"index":0,"keys":"vFHp5l154ckLpUSrLq4QRAAD"}]}\n`,
  )
  t.is(await file.fingerprint(), hash('sha256', `{${metadata}}`, 'base64'))
})

test('a manifest of many blocks has the text, chunks and entries that it would have in one', async (t) => {
  const metadata = { mode: 1, uid: 2, gid: 3, modifiedNs: '4', sizeBytes: 0, linkPath: '' }
  const entries = Array.from({ length: 4_000 }, (_, number): Entry => {
    const [path, type] =
      number === 0 ? ['.', 'directory' as const] : [`./\u00E9${10_000 + number}`, 'file' as const]
    const xattrs: Entry['xattrs'] = number === 1_000 ? [['user.large', 'A'.repeat(5 << 20)]] : []
    return { path, type, ...metadata, xattrs, segments: [] }
  })
  const labels = { owner: '\u20AC' }
  const text = Buffer.from(
    [{ labels }, ...entries].map((line) => `${JSON.stringify(line)}\n`).join(''),
  )
  const pieces = Array.from({ length: 700 }, (_, n) => text.subarray(n * 9_999, (n + 1) * 9_999))
  const manifest = await decodeManifest(pieces)
  const encoded = encodeManifest(manifest)
  t.true(text.equals(encoded.subarray(0, encoded.length)))
  let keys = ''
  for (let start = 0, end = 0; start < text.length; start = end) {
    end = new Chunker().next(text, start) || text.length
    keys += keyOf(text.subarray(start, end))
  }
  t.true(keys.length > 20 * KEY_LENGTH)
  t.is(await splitIntoChunks(encoded), keys)
  for (const number of [3_999, 1, 1_001, 1_000, 999]) {
    t.deepEqual(manifest.entries.at(number), entries[number])
    t.is(manifest.entries.indexOf(`./\u00E9${10_000 + number}`), number)
  }
  t.is(manifest.entries.at(4_000), undefined)
  for (const path of ['./a', './\u00FF']) t.is(manifest.entries.indexOf(path), undefined)
})

test('a volume counts as unchanged only if a scan would find the same', async (t) => {
  const changes: Record<string, (path: (name: string) => string) => void> = {
    content: (path) => fs.writeFileSync(path('a/file'), 'ROWS'),
    name: (path) => fs.renameSync(path('b'), path('b2')),
    parent: (path) => fs.renameSync(path('a.txt'), path('a/z.txt')),
    removal: (path) => fs.rmdirSync(path('a/empty')),
    mode: (path) => fs.chmodSync(path('b'), 0o400),
    attribute: (path) => setXattr(Buffer.from(path('a')), 'user.note', Buffer.from('x')),
  }
  for (const [name, change] of Object.entries(changes)) {
    const root = makeTree(t)
    const scanner = await openScanner(root)
    await scanner.scan(URGENT)
    t.is(await scanner.isUnchanged(URGENT), loadNative().type === 'loaded', name)
    change((file) => join(root, file))
    t.false(await scanner.isUnchanged(URGENT), name)
  }
})

test('a recent file that is too large to read in a batch has to be scanned', async (t) => {
  const root = makeTree(t)
  fs.writeFileSync(join(root, 'large'), Buffer.alloc(SMALL_FILE_BYTES + 1, 1))
  const scanner = await openScanner(root)
  await scanner.scan(URGENT)
  t.false(await scanner.isUnchanged(URGENT))
})

test('files from the future are read once, and again when the clock reaches them', async (t) => {
  const root = makeTree(t)
  fs.writeFileSync(join(root, 'large'), Buffer.alloc(SMALL_FILE_BYTES + 1, 1))
  let behindMs = 3_600_000
  const clock = { ...systemClock, wallMs: () => Date.now() - behindMs }
  const scanner = await VolumeScanner.open(clock, { root, scanFile: `${root}.none` })
  const readsAll = async (isUrgent: boolean): Promise<boolean> => {
    let bytes = 0
    await scanner.scan({ ...URGENT, isUrgent, onRead: (count) => (bytes += count) })
    return bytes > SMALL_FILE_BYTES
  }
  const isTracked = await tracksWrites(root)
  t.deepEqual([await readsAll(true), await readsAll(false)], [true, true])
  t.is(await readsAll(true), !isTracked)
  t.is(await scanner.isUnchanged(URGENT), isTracked)
  fs.writeFileSync(join(root, 'b'), 'more rows')
  t.false(await scanner.isUnchanged(URGENT))
  t.is(await readsAll(false), !isTracked)
  // A write in the tick of the old ctime may have happened since.
  behindMs = -3_600_000
  t.false(await scanner.isUnchanged(URGENT))
  t.true(await readsAll(true))
})

test('a file does not settle if the clock goes back while it is read', async (t) => {
  const root = makeTree(t)
  let behindMs = 3_600_000
  const clock = { ...systemClock, wallMs: () => Date.now() - behindMs }
  const scanner = await VolumeScanner.open(clock, { root, scanFile: `${root}.none` })
  fs.writeFileSync(join(root, 'large'), Buffer.alloc(SMALL_FILE_BYTES + 1, 1))
  const onRead = (count: number): void => void (count > SMALL_FILE_BYTES && (behindMs *= 2))
  await scanner.scan({ ...URGENT, isUrgent: false, onRead })
  t.false(await scanner.isUnchanged(URGENT))
})

test('the checksum of a tree notices a write that leaves a recent ctime as it was', async (t) => {
  const batches: FileBatch[] = []
  await walkTree(makeTree(t), { visit: (batch) => void batches.push(batch) })
  const checksumWith = (change: Partial<FileInfo>): string | undefined => {
    const checksum = new TreeChecksum(0n, () => false, Buffer.alloc(32))
    for (const batch of batches) {
      const files = batch.files.map((file) => ({
        ...file,
        content: Buffer.from('rows'),
        ...change,
      }))
      checksum.add({ ...batch, files })
    }
    return checksum.finish()?.checksum
  }
  t.is(checksumWith({}), checksumWith({}))
  t.not(checksumWith({ content: Buffer.from('ROWS') }), checksumWith({}))
  t.not(checksumWith({ xattrs: new Map([['user.note', Buffer.from('x')]]) }), checksumWith({}))
})

test.serial('a walk stops at the first failure, and leaves no directory open', async (t) => {
  const root = makeTree(t)
  let visits = 0
  const walk = walkTree(root, {
    select: ({ files }) => Promise.resolve(files),
    visit() {
      if (++visits === 2) throw new Error('failed')
    },
  })
  await t.throwsAsync(walk, { message: 'failed' })
  t.is(visits, 2)
  const open = fs
    .globSync('/proc/self/fd/*')
    .filter((path) => fs.existsSync(path) && fs.readlinkSync(path).startsWith(root))
  t.deepEqual(open, [])
})
