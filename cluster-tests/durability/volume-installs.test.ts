/** Cuts the power of the nodes that take part in a copy of a volume. */
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { mock } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { syncPath } from '../../src/base/durable-file.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { syncFileSystems } from '../../src/host/files/durable-directory.ts'
import { clientCalls } from '../../src/host/files/file-calls.ts'
import { CopyNodes } from '../../src/features/volume-copies/testing/copy-nodes.ts'
import { TestPair } from '../../src/features/volume-copies/testing/test-pair.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { SmallDisk } from '../harness/small-disk.ts'

const diskTest = testRequiring('root', 'mounts').serial

const DISK_MIB = 256
const TABLE_BYTES = 300_000

/** Returns the content of each file of a volume, given as `NODE/VOLUME`. */
function filesOf(nodes: CopyNodes, volume: string): Record<string, Buffer> {
  const names = fs.readdirSync(nodes.path(volume))
  return Object.fromEntries(
    names.map((name) => [name, fs.readFileSync(nodes.path(`${volume}/${name}`))]),
  )
}

/** Makes a change that is small enough for a patch. */
function changeTable(path: string): void {
  fs.writeFileSync(path, randomBytes(100), { flag: 'r+' })
}

/** Lets `count` more calls open, rename or remove a file. Later calls fail, as in a dead process. */
function dieAfter(count: number): Disposable {
  let calls = 0
  for (const name of ['open', 'rename', 'rm'] as const) {
    const original = fs.promises[name]
    mock.method(fs.promises, name, (...args: readonly unknown[]): unknown =>
      ++calls > count ? Promise.reject(new Error('dead')) : Reflect.apply(original, null, args),
    )
  }
  // A dead process does not remove its staged files either.
  for (const name of ['unlink', 'rmdir'] as const) {
    const original = clientCalls()[name]
    mock.method(clientCalls(), name, (path: fs.PathLike) =>
      calls > count ? Promise.reject(new Error('dead')) : original(path),
    )
  }
  syncBuiltinESMExports()
  return {
    [Symbol.dispose]: () => {
      mock.restoreAll()
      syncBuiltinESMExports()
    },
  }
}

diskTest('a finished copy and the removal of its marker survive a power cut', async (t) => {
  using disk = new PowerDisk(DISK_MIB)
  await using nodes = await CopyNodes.start({ b: disk.path })
  const cutPower = (): Promise<void> => disk.cutPower().then(() => nodes.restart('b'))
  const table = randomBytes(TABLE_BYTES)
  for (const node of ['a', 'b']) nodes.write(`${node}/db/table`, table)
  // The destination already has the same files, but not yet on disk.
  await nodes.copy({ existing: 'replace' })
  await cutPower()
  t.true(isDeepStrictEqual(filesOf(nodes, 'b/db'), { table }))

  changeTable(nodes.path('a/db/table'))
  await nodes.copy()
  await cutPower()
  t.true(isDeepStrictEqual(filesOf(nodes, 'b/db'), filesOf(nodes, 'a/db')))
  t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])

  await nodes.use('b')
  await cutPower()
  t.deepEqual(await nodes.inspect('b', 'db'), ['other'])
})

diskTest('the copy that a move leaves behind survives a power cut', async (t) => {
  using disk = new PowerDisk(DISK_MIB)
  await using nodes = await CopyNodes.start({ a: disk.path })
  nodes.write('a/db/table', randomBytes(TABLE_BYTES))
  await syncFileSystems([disk.path])
  changeTable(nodes.path('a/db/table'))
  await nodes.copy({ containers: 'stopped', markSource: true })
  await disk.cutPower()
  await nodes.restart('a')
  t.deepEqual(await nodes.inspect('a', 'db'), ['copy'])
  t.true(isDeepStrictEqual(filesOf(nodes, 'a/db'), filesOf(nodes, 'b/db')))
})

diskTest("a standby's copy stays current through power cuts, even during a trial", async (t) => {
  using disk = new PowerDisk(DISK_MIB)
  await using pair = await TestPair.start({}, { b: disk.path })
  await pair.connect()
  pair.disconnect()
  for (let cut = 0; cut < 2; cut++) {
    await pair.b.close()
    await disk.cutPower()
    await pair.b.reboot()
    t.is(pair.b.copy.state, 'current')
    pair.b.set({ verdict: 'run' })
    t.is(await pair.b.open(), undefined)
  }
  t.deepEqual(filesOf(pair.disks, 'b/db'), filesOf(pair.disks, 'a/db'))
})

diskTest("a full disk stops a standby's copies, and loses none of its diverged data", async (t) => {
  using disk = new SmallDisk(DISK_MIB)
  await using pair = await TestPair.start({}, { a: disk.path })
  const { a, b, disks } = pair
  await pair.connect()
  pair.disconnect()
  disks.write('a/db/rows', 'diverged')
  const diverged = filesOf(disks, 'a/db')
  await b.run()
  disk.fill()
  await pair.connect()
  for (const { copy } of [a, b]) t.regex(String(copy.error), /not enough disk space/)
  t.deepEqual([a.copy.state, filesOf(disks, 'a/db')], ['stale', diverged])
  disk.free()
  await pair.connect()
  t.deepEqual([a.copy.state, filesOf(disks, `a/${a.copy.keptAs?.[0]}`)], ['current', diverged])
})

diskTest('a copy that cannot fit pauses nothing, and resumes when there is room', async (t) => {
  using disk = new SmallDisk(4)
  await using pair = await TestPair.start({}, { b: disk.path })
  const { a, b, disks } = pair
  disks.write('a/db/table', randomBytes(1_300_000))
  for (const rows of ['edited', 'edited again']) {
    await pair.connect()
    disks.write('b/db/rows', rows)
  }
  const { pauses } = disks
  const kept = b.copy.keptAs?.[0] ?? t.fail('no kept volume')
  await pair.connect()
  for (const { copy } of [a, b])
    t.regex(String(copy.error), new RegExp(`not enough disk space.*skein volume rm ${kept}`))
  t.is(disks.pauses, pauses)
  await pair.settled()
  await b.volumes.remove(kept)
  t.deepEqual(b.copy.keptAs, [])
  await pair.settled()
  t.like(b.copy, { state: 'current', error: undefined })
})

diskTest('an installation that fills the disk is finished when there is room', async (t) => {
  using disk = new SmallDisk(DISK_MIB / 8)
  await using nodes = await CopyNodes.start({ b: disk.path })
  nodes.write('a/db/table', randomBytes(4 * TABLE_BYTES))
  nodes.write('a/db/gone', 'x')
  await nodes.copy()
  fs.appendFileSync(nodes.path('a/db/table'), randomBytes(TABLE_BYTES))
  fs.renameSync(nodes.path('a/db/gone'), nodes.path('a/db/added'))
  // This leaves room for the journal, but not for the patch.
  nodes.write('b/.spare', randomBytes(TABLE_BYTES / 10))
  nodes.beforeStep = ({ type }) => {
    if (type !== 'install') return
    disk.fill()
    fs.rmSync(nodes.path('b/.spare'))
  }
  await t.throwsAsync(nodes.copy())
  await t.throwsAsync(nodes.use('b'), { code: 'ENOSPC' })
  disk.free()
  await nodes.node('b').volumes.copies.beforeRead('db')
  t.true(isDeepStrictEqual(filesOf(nodes, 'b/db'), filesOf(nodes, 'a/db')))
  t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])
})

for (const existing of ['replace', 'keep'] as const) {
  diskTest(`a power cut at any step cannot split a copy, with ${existing} (long)`, async (t) => {
    using disk = new PowerDisk(DISK_MIB)
    await using nodes = await CopyNodes.start({ b: disk.path })
    const outcomes = new Set<string>()
    for (let count = 0, isDone = false; !isDone; count++) {
      const volumes = existing === 'keep' ? [`db${count}`] : [`db${count}`, `logs${count}`]
      const filesOn = (node: string): unknown =>
        volumes.map((name) => filesOf(nodes, `${node}/${name}`))
      for (const name of volumes) {
        const table = randomBytes(TABLE_BYTES / 3)
        for (const node of ['a', 'b']) {
          nodes.write(`${node}/${name}/table`, table)
          nodes.write(`${node}/${name}/from-${node}`, node)
        }
        fs.appendFileSync(nodes.path(`a/${name}/table`), 'more')
      }
      const old = filesOn('b')
      await syncFileSystems([disk.path])
      {
        using death = new DisposableStack()
        nodes.beforeStep = ({ type }) => type === 'install' && death.use(dieAfter(count))
        const [result] = await Promise.allSettled([nodes.copy({ volumes, existing })])
        isDone = result.status === 'fulfilled'
        if (result.status === 'rejected') t.regex(String(result.reason), /dead/)
      }
      // Half of the time, the disk has stored the latest metadata, but not the content of files.
      if (count % 2 === 0) await syncPath(nodes.path('b/'))
      await disk.cutPower()
      await nodes.restart('b')

      const isOld = isDeepStrictEqual(filesOn('b'), old)
      const state = isOld ? 'other' : 'copy'
      t.true(isOld ? !isDone : isDeepStrictEqual(filesOn('b'), filesOn('a')), `step ${count}`)
      t.deepEqual(new Set(await nodes.inspect('b', ...volumes)), new Set([state]))
      const kept = fs
        .readdirSync(nodes.path('b/'))
        .filter((name) => name.includes('-kept-'))
        .toSorted()
        .map((name) => filesOf(nodes, `b/${name}`))
      t.true(isDeepStrictEqual(kept, isOld || existing === 'replace' ? [] : old))
      outcomes.add(state)
      for (const { name } of await nodes.node('b').volumes.list())
        await nodes.node('b').volumes.remove(name)
    }
    t.deepEqual([...outcomes], ['other', 'copy'])
  })
}

diskTest('a file that outgrows the destination is refused before the commit (long)', async (t) => {
  using tmpfs = new SmallDisk(DISK_MIB)
  using ext4 = new PowerDisk(DISK_MIB)
  await using nodes = await CopyNodes.start({ a: tmpfs.path, b: ext4.path })
  const table = randomBytes(4 << 20)
  nodes.write('a/db/table', table)
  await nodes.copy()
  fs.truncateSync(nodes.path('a/db/table'), 2 ** 50)
  await t.throwsAsync(nodes.copy(), { message: /cannot reproduce \.\/table on this node: EFBIG/ })
  t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])
  t.true(isDeepStrictEqual(filesOf(nodes, 'b/db'), { table }))
})
