import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { seededRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import { until } from '../../base/testing/until.ts'
import { NO_ENTRIES, type EntryList } from '../../volumes/scanning/entry-list.ts'
import { decodeManifest, encodeManifest, splitPath } from '../../volumes/scanning/manifest.ts'
import { loadScannedStamps } from '../../volumes/scanning/scan-file.ts'
import { keyOf } from '../../volumes/scanning/segments.ts'
import { treeFingerprint } from '../../volumes/scanning/tree-listing.ts'
import { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import { ManifestDiff } from './manifest-diff.ts'
import { CopyNodes } from './testing/copy-nodes.ts'
import { changeFiles, describeFiles } from './testing/random-trees.ts'

const rootTest = testRequiring('root', 'mounts')
const { signal } = new AbortController()
/** A clock by which every file seems to have been unchanged for a long time. */
const LATER = { ...systemClock, wallMs: () => Date.now() + 60_000 }

function setUp(t: ExecutionContext, clock = LATER) {
  const directory = fs.mkdtempSync(join(tmpdir(), 'skein-sections-'))
  t.teardown(() => fs.rmSync(directory, { recursive: true }))
  const [root, scanFile] = [join(directory, 'volume'), join(directory, 'scan')]
  for (const parent of ['a', 'a/a', 'a.b', 'm', 'z']) {
    fs.mkdirSync(join(root, parent), { recursive: true })
    for (const name of '0123bcde') fs.writeFileSync(join(root, parent, name), parent + name)
  }
  const touch = (): number => {
    fs.writeFileSync(join(directory, 'clock'), 'x')
    return fs.statSync(join(directory, 'clock')).ctimeMs
  }
  return {
    root,
    scanFile,
    open: () => VolumeScanner.open(clock, { root, scanFile, sectionFiles: 4 }),
    async scanAfresh(): Promise<string> {
      const scanner = await VolumeScanner.open(clock, { root, scanFile: `${scanFile}.none` })
      return textOf((await scanner.scan({ signal, isUrgent: true })).entries)
    },
    /** Makes sure that the next change gets a new ctime. */
    async nextTick(): Promise<void> {
      const startMs = touch()
      await until(() => touch() > startMs + 1)
    },
  }
}

function textOf(entries: EntryList): string {
  return entries.text(0, entries.textBytes).toString()
}

function linesExcept(entries: EntryList, paths: readonly string[]): string[] {
  const lines = textOf(entries).split('\n').slice(0, -1)
  return lines.filter((_, number) => !paths.includes(entries.at(number)?.path ?? ''))
}

for (const [files, clock] of Object.entries({ settled: LATER, recent: systemClock })) {
  rootTest(`a scan that skips sections of ${files} files equals a new one`, async (t) => {
    const volume = setUp(t, clock)
    const { root } = volume
    const random = seededRandom(TEST_SEED)
    const sometimes = (): boolean => random.integer(3) === 0
    let scanner = await volume.open()
    let [old, sharedBlocks] = [NO_ENTRIES, 0]
    for (let round = 0; round < 80; round++) {
      await volume.nextTick()
      changeFiles(root, { random, count: random.integer(4), outside: 'outside' })
      const expected = await volume.scanAfresh()
      const options = { signal, isUrgent: sometimes(), followsCheck: sometimes() }
      if (options.followsCheck && (await scanner.isUnchanged(options))) t.is(textOf(old), expected)
      const { entries } = await scanner.scan(options)
      t.is(textOf(entries), expected, `round ${round}`)
      t.is(await entries.fingerprint(), await treeFingerprint(root))
      const bytes = encodeManifest({ entries })
      const pieces = [bytes.subarray(0, 700), bytes.subarray(700, bytes.length)]
      const decoded = (await decodeManifest(pieces, old)).entries
      t.true(await decoded.equals(entries))
      sharedBlocks += decoded.blocks.filter((block) => old.blocks.includes(block)).length
      const diff = await ManifestDiff.create(decoded, old)
      const changed = [...diff.changed()].map(([, { path }]) => path)
      const outdated = [...diff.outdated()].map(([, { path }]) => path)
      t.deepEqual(linesExcept(decoded, changed), linesExcept(old, outdated))
      t.true(changed.every((path) => path === '.' || changed.includes(splitPath(path).parent)))
      await scanner.save()
      if (sometimes()) scanner = await volume.open()
      old = entries
    }
    t.true(sharedBlocks > 0)
  })
}

rootTest('one change leaves the other sections alone, in memory and on the disk', async (t) => {
  const volume = setUp(t)
  const first = await volume.open()
  await first.scan({ signal })
  await first.save()
  const scanner = await volume.open()
  const { entries: old } = await scanner.scan({ signal })
  const stored = fs.readFileSync(volume.scanFile, 'utf8')
  await volume.nextTick()
  fs.writeFileSync(join(volume.root, 'm/b'), 'other')
  let readBytes = 0
  const { entries } = await scanner.scan({ signal, onRead: (bytes) => (readBytes += bytes) })
  await scanner.save()
  t.is(readBytes, 'other'.length)
  t.is(entries.blocks.filter((block) => !old.blocks.includes(block)).length, 1)
  t.regex(fs.readFileSync(volume.scanFile, 'utf8').replace(stored, ''), /^[^\n]+\n$/)
  t.is((await loadScannedStamps(volume.scanFile)).size, 40)
})

rootTest('a directory that is moved after the check still gives a proper tree', async (t) => {
  const volume = setUp(t)
  const scanner = await volume.open()
  await scanner.scan({ signal })
  await volume.nextTick()
  fs.chmodSync(volume.root, 0o750)
  t.false(await scanner.isUnchanged({ signal }))
  fs.renameSync(join(volume.root, 'a'), join(volume.root, 'y'))
  const { entries } = await scanner.scan({ signal, followsCheck: true })
  t.is(textOf(entries), await volume.scanAfresh())
})

rootTest('every file with a chunk that could not be sent is read again', async (t) => {
  const volume = setUp(t)
  fs.writeFileSync(join(volume.root, 'a/b'), 'mb')
  const scanner = await volume.open()
  await scanner.scan({ signal })
  await scanner.invalidate(new Set([keyOf(Buffer.from('mb'))]))
  await scanner.save()
  const changes: string[] = []
  const onChange = (bytes: Buffer) => Promise.resolve(void changes.push(String(bytes)))
  await (await volume.open()).scan({ signal, onChange })
  t.deepEqual(changes, ['mb', 'mb'])
})

rootTest('a changed section is stored as its difference from an earlier one', async (t) => {
  const volume = setUp(t)
  for (let number = 0; number < 200; number++)
    fs.writeFileSync(join(volume.root, `m/f${number}`), String(number))
  const scanAndSave = async (): Promise<number> => {
    const scanner = await volume.open()
    let readBytes = 0
    const { entries } = await scanner.scan({ signal, onRead: (bytes) => (readBytes += bytes) })
    await scanner.save()
    t.is(textOf(entries), await volume.scanAfresh())
    return readBytes
  }
  await scanAndSave()
  for (const name of ['m/f1', 'm/f150', 'm/f1']) {
    const { size } = fs.statSync(volume.scanFile)
    await volume.nextTick()
    fs.writeFileSync(join(volume.root, name), 'other')
    t.deepEqual([await scanAndSave(), await scanAndSave()], ['other'.length, 0])
    t.true(fs.statSync(volume.scanFile).size - size < 1_500)
  }
})

test('changes among many files reach a copy, whose other files stay as they are', async (t) => {
  await using nodes = await CopyNodes.start()
  for (let number = 0; number < 1_200; number++)
    nodes.write(`a/db/${number % 2}/deep/${number}`, String(number))
  await nodes.copy()
  const changeTime = (): number => fs.statSync(nodes.path('b/db/0/deep/0')).ctimeMs
  const before = changeTime()
  const changes = [
    () => fs.chmodSync(nodes.path('a/db/0/deep/998'), 0o600),
    () => fs.rmSync(nodes.path('a/db/1/deep/555')),
    () => fs.linkSync(nodes.path('a/db/0/deep/500'), nodes.path('a/db/1/deep/link')),
    () => nodes.write('a/db/0/deep/500', 'through both names'),
    () => fs.renameSync(nodes.path('a/db/1'), nodes.path('a/db/2')),
  ]
  for (const change of changes) {
    change()
    await nodes.copy()
    t.deepEqual(describeFiles(nodes.path('b/db')), describeFiles(nodes.path('a/db')))
  }
  t.is(changeTime(), before)
})
