/** Kept volumes on file systems with reflinks, and in a backup repository. */
import { randomBytes } from 'node:crypto'
import { readFileSync, readdirSync, statSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TestPair } from '../../src/features/volume-copies/testing/test-pair.ts'
import { FREE_BYTES_MIN, diskUsage } from '../../src/host/disk-space.ts'
import { exclusiveBytes } from '../../src/volumes/shared-extents.ts'
import { skein } from '../../scripts/daemon-process.ts'
import { DirectoryRepository, backupLabels } from '../harness/backups.ts'
import { listSnapshots, untilSnapshot } from '../harness/backups.ts'
import type { Machine } from '../harness/machine.ts'
import { createJournal, untilAdopted, untilNewCopy, untilTakenOver } from '../harness/pairs.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { SITE_NEEDS, Site } from '../harness/site.ts'
import { keptRows, loseRows } from '../harness/takeovers.ts'

const MIB = 1 << 20
const INTERVAL = 'skein.standby.copy-interval'

for (const fileSystem of ['xfs', 'btrfs'] as const) {
  testRequiring('root', 'mounts', fileSystem).serial(
    `on ${fileSystem}, kept volumes share data with the live one, but not its later writes`,
    async (t) => {
      using disk = new PowerDisk(400, undefined, fileSystem)
      await using pair = await TestPair.start({}, { a: disk.path })
      const { a, disks } = pair
      // The disk has no space for a second copy.
      const table = randomBytes(150 * MIB)
      disks.write('a/db/table', table)
      await pair.connect()
      disk.sync()
      const { usedBytes } = diskUsage(disk.path)
      for (const rows of 'ABC') await loseRows(pair, rows)
      writeFileSync(disks.path('b/db/table'), randomBytes(MIB), { flag: 'r+' })
      await pair.connect()
      disk.sync()
      t.deepEqual([keptRows(pair), a.copy.error], [['A', 'B', 'C'], undefined])
      const addedBytes = diskUsage(disk.path).usedBytes - usedBytes
      t.log(`three kept volumes take ${addedBytes} bytes`)
      t.true(addedBytes < 20 * MIB)
      const kept = (a.copy.keptAs ?? []).map((name) => disks.path(`a/${name}`))
      for (const path of kept) t.true(readFileSync(join(path, 'table')).equals(table))
      const [copy, source] = [disks.path('a/db/table'), disks.path('b/db/table')]
      t.true(readFileSync(copy).equals(readFileSync(source)))
      t.like(statSync(copy), { nlink: 1, mode: statSync(source).mode })

      const freed = await exclusiveBytes(kept, [disks.path('a/db')], new AbortController().signal)
      t.true(freed >= MIB && freed < 3 * MIB, `${freed} bytes`)
      // Removing the kept volumes would free almost nothing.
      disks.write('b/db/more', randomBytes(statfsSync(disk.path).bavail * 4_096))
      await pair.connect()
      t.regex(String(a.copy.error), /not enough disk space/)
      t.deepEqual(keptRows(pair), ['A', 'B', 'C'])
    },
  )
}

/** Leaves half of the space that a copy of 20 MiB needs. */
function leaveTooLittle(disk: PowerDisk): void {
  const { bfree, bavail, bsize } = statfsSync(disk.path)
  disk.leave((bfree - bavail) * bsize + FREE_BYTES_MIN + 10 * MIB)
}

function keptOn({ daemon }: Machine): string[] {
  return readdirSync(join(daemon.dataDirectory, 'volumes')).filter((n) => n.includes('-kept-'))
}

testRequiring(...SITE_NEEDS, 'restic').serial(
  'a kept volume is saved before it is removed, and can be restored but is never the latest',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'worker' })
    const repository = new DirectoryRepository(site.directory)
    await repository.restic('init')
    await site.ok('secret', 'create', 'repository', repository.file)
    const { primary: first, standby: second } = await createJournal(site)
    const fileOn = ({ daemon }: Machine, path: string) =>
      join(daemon.dataDirectory, 'volumes', path)
    writeFileSync(fileOn(first, 'journal/table'), randomBytes(20 * MIB))
    await site.ok('service', 'update', '-d', '--label-add', `${INTERVAL}=2s`, 'journal')
    await untilNewCopy(second, 'journal')
    const labels = [...backupLabels('@yearly'), '--label', `${INTERVAL}=1h`]
    await site.ok(
      'service',
      'update',
      '-d',
      ...labels.map((w) => w.replace(/^--label/, '$&-add')),
      'journal',
    )
    const backupId = await untilSnapshot(site.node(0), 'journal')
    const cut = async (primary: Machine, standby: Machine, rows: string): Promise<void> => {
      writeFileSync(fileOn(primary, 'journal/rows'), rows, { flush: true })
      await primary.cutPower()
      await untilTakenOver(site, 'journal', standby)
      if (rows === 'C') leaveTooLittle(primary.disk)
      await primary.start()
      await untilAdopted(site, 'journal')
    }
    await cut(first, second, 'A')
    const [oldest = ''] = keptOn(first)
    await cut(second, first, 'B')
    await cut(first, second, 'C')
    t.deepEqual([keptOn(first).length, keptOn(first).includes(oldest)], [1, false])

    const removal = new RegExp(`has removed volume ${oldest} .* in snapshot (\\w+)`)
    const [, id = ''] = await site.untilOutput(removal, 'status', '--json')
    await site.untilOutput(/standby-data-removed/, 'timeline')
    t.log(await site.ok('status'))
    const listed = await listSnapshots(site.node(0), 'journal')
    t.like(
      listed.find(({ ID }) => ID.startsWith(id)),
      { Volume: oldest, Kept: true },
    )
    t.true(listed.some(({ ID }) => ID.startsWith(backupId)))
    const restore = ['volume', 'restore', '--node', second.name, oldest, '--snapshot']
    t.regex((await skein(site.node(0), ...restore, 'latest')).stderr, /is never "latest"/)
    await site.ok(...restore, id)
    t.is(readFileSync(fileOn(second, `${oldest}/rows`), 'utf8'), 'A')

    // A primary with two kept volumes has no space to stage a backup.
    await cut(second, first, 'D')
    await cut(first, second, 'E')
    leaveTooLittle(second.disk)
    const sinceMs = Date.now()
    const schedule = 'skein.backup=*/10 * * * * *'
    await site.ok('service', 'update', '-d', '--label-add', schedule, 'journal')
    await site.untilOutput(/to make room for a backup; the data is in snapshot/, 'status', '--json')
    await untilSnapshot(site.node(0), 'journal', sinceMs)
  },
)
