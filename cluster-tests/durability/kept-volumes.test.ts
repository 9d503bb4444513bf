/** Fills a standby's disk with the volumes that takeovers keep. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { mock } from 'node:test'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../src/base/clock.ts'
import { SwarmError } from '../../src/base/errors.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { DB, TestPair, specOf } from '../../src/features/volume-copies/testing/test-pair.ts'
import type { Labels } from '../../src/store/specs/spec.ts'
import type { Backup } from '../../src/store/tables/backups.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { keptRows, loseRows } from '../harness/takeovers.ts'

const diskTest = testRequiring('root', 'mounts').serial

/** The disk has space for the volume and three kept ones. */
const DISK_MIB = 8
const TABLE_BYTES = 1_500_000

async function setUp(t: ExecutionContext, takeovers: string, labels: Labels = {}) {
  const disk = new SmallDisk(DISK_MIB)
  const pair = await TestPair.start(labels, { a: disk.path })
  t.teardown(async () => {
    mock.restoreAll()
    await pair[Symbol.asyncDispose]()
    disk[Symbol.dispose]()
  })
  pair.disks.write('a/db/table', randomBytes(TABLE_BYTES))
  await pair.connect()
  let wallMs = Date.now()
  mock.method(systemClock, 'wallMs', () => wallMs)
  for (const rows of takeovers) {
    // The clock is further behind after each boot.
    wallMs -= 3_600_000
    await loseRows(pair, rows)
  }
  return { pair, disk, a: pair.a, fill: (bytes: number) => writeBallast(disk, bytes) }
}

function writeBallast({ path }: SmallDisk, bytes: number): string {
  writeFileSync(join(path, 'other'), randomBytes(bytes))
  return join(path, 'other')
}

diskTest(
  'the oldest kept volume makes way for a copy, and that is reported for a day',
  async (t) => {
    const { pair, a } = await setUp(t, 'ABC')
    t.deepEqual([keptRows(pair), a.copy.removal], [['A', 'B', 'C'], undefined])
    const [oldest] = a.copy.keptAs ?? []
    await loseRows(pair, 'D')
    t.deepEqual([keptRows(pair), a.copy.state], [['B', 'C', 'D'], 'current'])
    await a.reboot()
    t.regex(String(a.copy.removal), new RegExp(`^volume ${oldest} to make room`))
    pair.skippedMs += 24 * 3_600_000
    await pair.connect()
    await a.reboot()
    t.is(a.copy.removal, undefined)
  },
)

diskTest('a kept volume that was ever mounted stays, and so does one from 0.4.0', async (t) => {
  const { pair, a } = await setUp(t, 'ABC')
  const [old = '', Source] = a.copy.keptAs ?? []
  await a.volumes.copies.saveRecord(old, { 'skein.standby.kept-from': 'db' })
  rmSync(a.volumes.copies.path(old, 'unused'))
  const task = { ...a.task, id: 'reader', spec: specOf([{ ...DB, Source: Source ?? '' }]) }
  const container = join(pair.disks.directory, 'a', 'containers', task.id)
  mkdirSync(container)
  await a.volumes.prepareFor(task, 'changed')
  rmSync(container, { recursive: true })
  await a.reboot()
  await loseRows(pair, 'D')
  t.deepEqual(keptRows(pair), ['A', 'B', 'D'])
})

diskTest('a kept volume that is mounted by its path stays', async (t) => {
  const { pair, a } = await setUp(t, 'ABC')
  const [onHost = '', Source = ''] = (a.copy.keptAs ?? []).map((n) => pair.disks.path(`a/${n}`))
  const spec = specOf([{ Type: 'bind', Source, Target: '/old' }])
  await a.volumes.prepareFor({ ...a.task, id: 'reader', spec }, 'changed')
  const point = join(pair.disks.directory, 'point')
  mkdirSync(point)
  execFileSync('mount', ['--bind', onHost, point])
  await loseRows(pair, 'D').finally(() => execFileSync('umount', [point]))
  t.deepEqual(keptRows(pair), ['A', 'B', 'D'])
})

diskTest('replaceable data goes first, even if that has to wait for a leader', async (t) => {
  const { pair, fill } = await setUp(t, 'AB')
  const image = fill(TABLE_BYTES)
  let hasLeader = false
  pair.disks.node('a').diskSpace.register('fetched images', async () => {
    if (!hasLeader) throw new SwarmError('UNAVAILABLE', 'there is no leader')
    rmSync(image, { force: true })
    return true
  })
  await loseRows(pair, 'C')
  t.deepEqual(keptRows(pair), ['A', 'B'])
  hasLeader = true
  await pair.connect()
  t.deepEqual(keptRows(pair), ['A', 'B', 'C'])
})

diskTest('a site that stays without a leader still gets its standby back', async (t) => {
  const { pair, a, fill } = await setUp(t, 'AB')
  fill(TABLE_BYTES)
  pair.disks.node('a').diskSpace.register('fetched images', () => {
    throw new SwarmError('UNAVAILABLE', 'there is no leader')
  })
  await loseRows(pair, 'C')
  t.deepEqual(keptRows(pair), ['A', 'B'])
  pair.skippedMs += 15 * 60_000
  await pair.connect()
  t.deepEqual([keptRows(pair), a.copy.state], [['B', 'C'], 'current'])
})

diskTest('a copy that fails after the last removal leaves the newest writes', async (t) => {
  const { pair, a, fill } = await setUp(t, 'A')
  fill(2 * TABLE_BYTES)
  pair.beforeMessage = (type) => {
    if (type === 'build' && !a.local.isPrimary) throw new SwarmError('ABORTED', 'the power is cut')
  }
  await loseRows(pair, 'B')
  await a.reboot()
  t.deepEqual([keptRows(pair), readFileSync(pair.disks.path('a/db/rows'), 'utf8')], [[], 'B'])
  t.regex(String(a.copy.removal), /to make room for a copy/)
  pair.beforeMessage = () => undefined
  await pair.connect()
  t.deepEqual(keptRows(pair), ['B'])
})

diskTest('a primary makes room for a backup only by saving kept volumes', async (t) => {
  const { pair, a } = await setUp(t, 'ABC')
  const names = a.copy.keptAs ?? []
  const remaining = () => names.filter((name) => existsSync(pair.disks.path(`a/${name}`)))
  pair.disconnect()
  await a.run()
  const backup = { serviceId: 'service', slot: 1 } as Backup
  const reclaim = () =>
    a.volumes.pairs?.reclaimForBackup(backup, 2 * TABLE_BYTES, new AbortController().signal)
  a.volumes.saveKept = () => Promise.reject(new Error('the repository is unreachable'))
  await reclaim()
  t.deepEqual(remaining(), names)
  a.volumes.saveKept = () => Promise.resolve('1234abcd')
  await reclaim()
  t.deepEqual(remaining(), names.slice(2))
  t.is(a.copy.removal?.match(/for a backup; the data is in snapshot 1234abcd/g)?.length, 2)
})

diskTest('a label keeps them all', async (t) => {
  const { pair, a } = await setUp(t, 'ABCD', { 'skein.standby.remove-kept': 'off' })
  t.deepEqual(keptRows(pair), ['A', 'B', 'C'])
  t.regex(String(a.copy.error), /not enough disk space/)
})

diskTest(
  'nothing is removed if that cannot help, and the newest stays for a volume that grows',
  async (t) => {
    const { pair, a } = await setUp(t, 'ABC')
    pair.disks.write('b/db/more', randomBytes(3.2 * TABLE_BYTES))
    await pair.connect()
    t.deepEqual(keptRows(pair), ['A', 'B', 'C'])
    t.regex(String(a.copy.error), /not enough disk space/)
    pair.disks.write('b/db/more', randomBytes(TABLE_BYTES))
    await pair.connect()
    t.deepEqual([keptRows(pair), a.copy.error], [['B', 'C'], undefined])
  },
)

diskTest('a former primary whose disk is completely full becomes the standby', async (t) => {
  const { pair, a, disk } = await setUp(t, 'ABC')
  pair.disconnect()
  await a.run()
  await pair.connect()
  pair.disconnect()
  pair.disks.write('a/db/rows', 'D')
  disk.fill()
  await pair.b.run()
  await pair.connect()
  await pair.connect()
  t.deepEqual([keptRows(pair).at(-1), a.copy.state], ['D', 'current'])
})

diskTest('a power cut of both nodes keeps nothing', async (t) => {
  const { pair, a } = await setUp(t, '')
  pair.disks.write('a/db/rows', 'not copied')
  pair.disconnect()
  for (const node of [a, pair.b]) await node.reboot()
  await a.run()
  await pair.connect()
  t.deepEqual([a.copy.keptAs, pair.b.copy.keptAs, pair.b.copy.state], [[], [], 'current'])
})
