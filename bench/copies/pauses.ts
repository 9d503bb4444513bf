/**
 * Measures for how long copies pause a task whose SQLite database changes by single rows. `size`
 * compares the pauses for two sizes, and `share` watches a standby with the default interval.
 * Requires root, loop devices, and the `mkfs` of each file system.
 *
 *   node bench/copies/pauses.ts [--parts size,share] [--file-systems xfs,btrfs] [--rounds 5]
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { setTimeout } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { PowerDisk } from '../../cluster-tests/harness/power-disk.ts'
import { cgroupsOf } from '../../cluster-tests/harness/processes.ts'
import { IMAGE, TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { progress, record, recordEnvironment } from '../session.ts'
import { formatRange, markdownTable, summarise } from '../statistics.ts'

const SUBNET = 244
const DISK_MIB = 4_096
const SIZES_MB = [20, 2_000]
const SHARE_SIZE_MB = 200
const ROW_BYTES = 4_000
const TIMEOUT_MS = 10 * 60_000
const POLL_MS = 2

const { values } = parseArgs({
  options: {
    parts: { type: 'string', default: 'size,share' },
    'file-systems': { type: 'string', default: 'xfs,btrfs' },
    rounds: { type: 'string', default: '5' },
  },
})
const rounds = Number(values.rounds)

/** A database that this process writes, in a volume that a container has mounted. */
class Database implements Disposable {
  readonly #database: DatabaseSync

  constructor(dataDirectory: string, volume: string, sizeMb: number) {
    this.#database = new DatabaseSync(join(dataDirectory, 'volumes', volume, 'db.sqlite'))
    this.#database.exec(`CREATE TABLE rows (data BLOB);
      WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${((sizeMb * 1e6) / 4_096) | 0})
      INSERT INTO rows SELECT randomblob(${ROW_BYTES}) FROM n`)
  }

  changeRow(): void {
    this.#database.exec(`UPDATE rows SET data = randomblob(${ROW_BYTES})
      WHERE rowid = (SELECT 1 + abs(random()) % max(rowid) FROM rows)`)
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }
}

/** Runs `work` on two nodes, of which the first has its data on this file system. */
async function withSwarm<T>(fileSystem: string, work: (swarm: TestSwarm) => Promise<T>) {
  using disk = new PowerDisk(DISK_MIB, undefined, fileSystem)
  await using swarm = new TestSwarm(2, SUBNET, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  return await work(swarm)
}

/** Returns the pauses that `skein volume copy` reports, except for the first copy. */
async function pausesMs(swarm: TestSwarm, sizeMb: number): Promise<number[]> {
  const [node, volume] = [swarm.node(0), `db${sizeMb}`]
  await skeinOk(node, 'run', '--detach', '--volume', `${volume}:/data`, IMAGE, 'sleep', '10000')
  using database = new Database(node.dataDirectory, volume, sizeMb)
  const args = [`--host=unix://${node.socket}`, 'volume', 'copy', volume, '--from=n1', '--to=n2']
  const pauses: number[] = []
  for (let round = 0; round <= rounds; round++) {
    database.changeRow()
    const { stdout, stderr } = await run(SKEIN, args, { timeoutMs: TIMEOUT_MS })
    const [, pausedMs] = /paused for (\d+) ms/.exec(stdout) ?? []
    if (pausedMs === undefined) throw new Error(`the copy failed: ${stderr}`)
    record({ sizeMb, round, pausedMs: Number(pausedMs) })
    pauses.push(Number(pausedMs))
  }
  return pauses.slice(1)
}

async function compareSizes(): Promise<string> {
  const rows = [['File system', ...SIZES_MB.map((size) => `${size} MB`), 'Ratio']]
  for (const fileSystem of values['file-systems'].split(',')) {
    progress(fileSystem)
    const pauses = await withSwarm(fileSystem, (swarm) =>
      Array.fromAsync(SIZES_MB, async (size) => summarise(await pausesMs(swarm, size))),
    )
    const ratio = `${(at(pauses, 1).median / at(pauses, 0).median).toFixed(2)}×`
    rows.push([fileSystem, ...pauses.map((each) => formatRange(each, 1, 'ms')), ratio])
  }
  return markdownTable(rows)
}

/** Polls the task's cgroup, and changes a row each second that the task is not frozen. */
async function watchPauses(taskId: string, database: Database) {
  const paths = cgroupsOf([taskId]).flatMap((group) =>
    ['cgroup.freeze', 'freezer.state'].map((name) => join(group, name)).filter(existsSync),
  )
  const isFrozen = () => paths.some((path) => /^(?:1|FR)/.test(readFileSync(path, 'utf8')))
  const pauses: { startMs: number; lengthMs: number }[] = []
  for (let changedMs = 0; pauses.length <= rounds; await setTimeout(POLL_MS)) {
    const startMs = performance.now()
    if (isFrozen()) {
      while (isFrozen()) await setTimeout(POLL_MS)
      pauses.push({ startMs, lengthMs: performance.now() - startMs })
      record(at(pauses, pauses.length - 1))
    } else if (startMs > changedMs + 1_000) {
      changedMs = startMs
      database.changeRow()
    }
  }
  return pauses
}

async function measureShare(swarm: TestSwarm): Promise<string> {
  const node = swarm.node(0)
  await skeinOk(node, 'volume', 'create', 'db')
  using database = new Database(node.dataDirectory, 'db', SHARE_SIZE_MB)
  await skeinOk(swarm.node(0), 'node', 'update', '--availability=pause', 'n2')
  await skeinOk(
    node,
    ...['service', 'create', '--name=db', '--label=skein.standby=on', '--mount=src=db,dst=/data'],
    ...[IMAGE, 'sleep', '10000'],
  )
  await skeinOk(swarm.node(0), 'node', 'update', '--availability=active', 'n2')
  const task = at(await swarm.untilRunning(node, 1), 0)
  const status = async () => (await run(SKEIN, [`--host=unix://${node.socket}`, 'status'])).stdout
  await until('a ready standby', async () => (await status()).includes('n2: ready'), TIMEOUT_MS)
  const pauses = await watchPauses(task.ID, database)
  progress(await status())
  const lengths = pauses.slice(0, -1).map(({ lengthMs }) => lengthMs)
  const totalMs = at(pauses, rounds).startMs - at(pauses, 0).startMs
  const percent = (100 * lengths.reduce((sum, length) => sum + length, 0)) / totalMs
  const interval = `${(totalMs / rounds / 1_000).toFixed(0)} s`
  return markdownTable([
    [`${SHARE_SIZE_MB} MB on ext4: pause`, 'Mean interval', 'Time paused'],
    [formatRange(summarise(lengths), 1, 'ms'), interval, `${percent.toFixed(2)}%`],
  ])
}

await recordEnvironment([])
for (const part of values.parts.split(',')) {
  if (part !== 'size' && part !== 'share') throw new Error(`unknown part "${part}"`)
  const table = part === 'size' ? await compareSizes() : await withSwarm('ext4', measureShare)
  process.stdout.write(`\n${table}\n`)
}
