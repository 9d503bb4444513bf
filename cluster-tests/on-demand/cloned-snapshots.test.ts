/** Copies and backups of volumes on file systems with reflinks. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { systemClock as clock } from '../../src/base/clock.ts'
import { SwarmError } from '../../src/base/errors.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { stageVolumes, watchSpace, type StagedCopy } from '../../src/features/backups/staging.ts'
import { CopyNodes } from '../../src/features/volume-copies/testing/copy-nodes.ts'
import { diskUsage } from '../../src/host/disk-space.ts'
import { skein, skeinOk } from '../../scripts/daemon-process.ts'
import { DirectoryRepository, backupLabels, untilSnapshot } from '../harness/backups.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SUBNET = 237
const MIB = 1 << 20
const TABLE_BYTES = 40 * MIB

/** The volume `db` on node `a`, with one large file that a container is writing. */
class Database implements AsyncDisposable {
  readonly disk: PowerDisk
  readonly nodes: CopyNodes
  /** The table during the last pause, and the bytes that this process read in that time. */
  paused = { table: Buffer.alloc(0), readBytes: 0 }

  private constructor(disk: PowerDisk, nodes: CopyNodes) {
    this.disk = disk
    this.nodes = nodes
    nodes.aroundPause = (work) => this.pause(work)
  }

  static async start(fileSystem: string, { copiesOnWrite = true } = {}): Promise<Database> {
    const disk = new PowerDisk(400, undefined, fileSystem)
    const nodes = await CopyNodes.start({ a: disk.path })
    await nodes.node('a').volumes.create({ name: 'db' })
    await nodes.use('a')
    if (!copiesOnWrite) execFileSync('chattr', ['+C', nodes.path('a/db')])
    nodes.write('a/db/table', randomBytes(TABLE_BYTES))
    return new Database(disk, nodes)
  }

  get table(): string {
    return this.nodes.path('a/db/table')
  }

  /** Writes to the table just before and just after the pause. */
  async pause(work: () => Promise<void>): Promise<void> {
    fs.writeFileSync(this.table, randomBytes(MIB), { flag: 'r+' })
    const [table, startBytes] = [fs.readFileSync(this.table), readBytes()]
    await work()
    this.paused = { table, readBytes: readBytes() - startBytes }
    fs.writeFileSync(this.table, randomBytes(2 * MIB), { flag: 'r+' })
  }

  async stage(): Promise<StagedCopy> {
    const { volumes, diskSpace } = this.nodes.node('a')
    const [volume, directory] = [await volumes.create({ name: 'db' }), join(this.disk.path, 'tmp')]
    fs.mkdirSync(directory)
    const { signal } = new AbortController()
    const whilePaused = (_: unknown, work: () => Promise<void>) => this.pause(work).then(() => 1)
    return await stageVolumes(
      { clock, volumes, diskSpace, pauses: { whilePaused } },
      { names: ['db'], directory, signal, findLive: () => Promise.resolve({ volume, id: 'id' }) },
    )
  }

  equalsPaused(volume: string): boolean {
    return fs.readFileSync(join(volume, 'table')).equals(this.paused.table)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.nodes[Symbol.asyncDispose]()
    this.disk[Symbol.dispose]()
  }
}

function readBytes(): number {
  return Number(/rchar: (\d+)/.exec(fs.readFileSync('/proc/self/io', 'utf8'))?.[1])
}

/** Lists this process's open files that have no name and the size of the table. */
function openClones(): string[] {
  return fs.readdirSync('/proc/self/fd').filter((descriptor) => {
    const stats = fs.statSync(`/proc/self/fd/${descriptor}`, { throwIfNoEntry: false })
    return stats?.nlink === 0 && stats.size === TABLE_BYTES
  })
}

for (const fileSystem of ['xfs', 'btrfs'] as const) {
  const test = testRequiring('root', 'mounts', fileSystem).serial

  test(`on ${fileSystem}, a copy reads a large file after the pause`, async (t) => {
    await using database = await Database.start(fileSystem)
    const { nodes } = database
    fs.linkSync(database.table, nodes.path('a/db/z-link'))
    for (let round = 0; round < 2; round++) {
      await nodes.copy()
      t.true(database.equalsPaused(nodes.path('b/db')))
      t.true(database.paused.readBytes < MIB)
    }
    t.is(fs.statSync(nodes.path('b/db/table')).nlink, 2)
    t.deepEqual(openClones(), [])
  })

  test(`on ${fileSystem}, a pause that is repeated or fails leaves no clone`, async (t) => {
    await using database = await Database.start(fileSystem)
    const { nodes } = database
    const remaining: ('ABORTED' | 'RUNTIME_FAILED')[] = ['ABORTED', 'RUNTIME_FAILED', 'ABORTED']
    nodes.aroundPause = async (work) => {
      await database.pause(work)
      t.is(openClones().length, 1)
      const code = remaining.shift()
      if (code !== undefined) throw new SwarmError(code, 'the pause has failed')
    }
    await t.throwsAsync(nodes.copy(), { code: 'RUNTIME_FAILED' })
    await nodes.copy()
    t.true(database.equalsPaused(nodes.path('b/db')))
    t.deepEqual(openClones(), [])
  })

  test(`on ${fileSystem}, a backup needs no space for a copy, and ends if the disk fills`, async (t) => {
    await using database = await Database.start(fileSystem)
    const { disk } = database
    fs.writeFileSync(join(database.table, '../large'), randomBytes(150 * MIB))
    disk.sync()
    const { usedBytes } = diskUsage(disk.path)
    const staged = await database.stage()
    disk.sync()
    t.true(database.equalsPaused(join(staged.directory, 'db')))
    t.true(database.paused.readBytes < MIB)
    t.true(diskUsage(disk.path).usedBytes - usedBytes < 10 * MIB)
    const watching = watchSpace(clock, staged, new AbortController().signal)
    disk.fill()
    await t.throwsAsync(watching, { code: 'STORAGE_FULL' })
  })
}

testRequiring('root', 'mounts', 'xfs').serial('a nearly full disk avoids clones', async (t) => {
  await using database = await Database.start('xfs')
  await database.nodes.copy()
  database.nodes.aroundPause = (work) => {
    const { usedBytes, sizeBytes } = diskUsage(database.disk.path)
    // The reserve is an eighth of this disk. The rest is enough for the changed chunks.
    const ballastBytes = Math.floor((sizeBytes * 7) / 8 - usedBytes - 3.5 * MIB)
    execFileSync('fallocate', ['--length', String(ballastBytes), `${database.disk.path}/ballast`])
    return database.pause(work)
  }
  await database.nodes.copy()
  t.true(database.equalsPaused(database.nodes.path('b/db')))
  t.true(database.paused.readBytes >= TABLE_BYTES)
})

testRequiring('root', 'mounts', 'xfs').serial(
  'a backup drops the clone of a file that has become small',
  async (t) => {
    await using database = await Database.start('xfs')
    database.pause = (work) => {
      fs.writeFileSync(database.table, 'small')
      return work()
    }
    const { directory } = await database.stage()
    t.is(fs.readFileSync(join(directory, 'db/table'), 'utf8'), 'small')
  },
)

testRequiring('root', 'mounts', 'btrfs').serial(
  'a file without copy-on-write is read during the pause',
  async (t) => {
    await using database = await Database.start('btrfs', { copiesOnWrite: false })
    await database.nodes.copy()
    t.true(database.equalsPaused(database.nodes.path('b/db')))
    t.true(database.paused.readBytes >= TABLE_BYTES)
    const { directory, freeBytesMin } = await database.stage()
    t.true(database.equalsPaused(join(directory, 'db')))
    t.is(freeBytesMin, undefined)
  },
)

testRequiring('root', 'mounts', 'busybox', 'restic', 'xfs').serial(
  'a daemon on XFS backs up a volume that fills most of its disk, and doctor says so',
  async (t) => {
    using disk = new PowerDisk(400, undefined, 'xfs')
    const dataDirectory = join(disk.path, 'n1')
    await using swarm = new TestSwarm(1, SUBNET, [{ dataDirectory }])
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [node, repository] = [swarm.node(0), new DirectoryRepository(swarm.directory)]
    await repository.restic('init')
    await skeinOk(node, 'secret', 'create', 'repository', repository.file)
    await skeinOk(node, 'volume', 'create', 'db')
    const table = randomBytes(170 * MIB)
    fs.writeFileSync(join(dataDirectory, 'volumes/db/table'), table)
    await skeinOk(
      node,
      ...['service', 'create', '--name=db', '--mount=src=db,dst=/data', ...backupLabels('@yearly')],
      ...[IMAGE, 'sleep', '1000'],
    )
    const target = join(swarm.directory, 'restored')
    await repository.restic('restore', await untilSnapshot(node, 'db'), '--target', target)
    t.true(fs.readFileSync(join(target, 'db/table')).equals(table))
    const { stdout } = await skein(node, 'doctor', '--data-dir', dataDirectory)
    t.regex(stdout, /reflinks.*only to clone its files/)
  },
)
