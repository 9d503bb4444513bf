/**
 * Counts the bytes that a standby writes to its disk. Each disk is ext4 on a loop device, whose
 * counter includes the journal. Requires root, rsync and PostgreSQL.
 *
 *   node bench/copies/wear.ts [--program FILE] [--parts postgres,files] [--copies 15]
 *     [--interval 10] [--checkpoint-every 5] [--files 20000]
 */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import * as postgres from '../../cluster-tests/harness/postgres.ts'
import { PowerDisk } from '../../cluster-tests/harness/power-disk.ts'
import { writeSmallFiles } from '../../cluster-tests/harness/small-files.ts'
import { IMAGE, TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { at } from '../../src/base/assert.ts'
import { progress, record, recordEnvironment } from '../session.ts'
import { markdownTable } from '../statistics.ts'

const SUBNET = 237
const DISK_MIB = 2_048
const TIMEOUT_MS = 10 * 60_000
const DAY_MS = 24 * 60 * 60_000
const SECTOR_BYTES = 512
/** The position of the written sectors in a block device's `stat` file. */
const SECTORS_FIELD = 6
/** Enough rows for a volume of about 225 MB, with their index and the log. */
const ROWS = 520_000

const { values } = parseArgs({
  options: {
    program: { type: 'string', default: SKEIN },
    parts: { type: 'string', default: 'postgres,files' },
    copies: { type: 'string', default: '15' },
    interval: { type: 'string', default: '10' },
    'checkpoint-every': { type: 'string', default: '5' },
    files: { type: 'string', default: '20000' },
  },
})
const copies = Number(values.copies)
const STANDBY = ['skein.standby=60s', `skein.standby.copy-interval=${values.interval}s`].flatMap(
  (label) => ['--label', label],
)

interface Pair {
  readonly service: string
  /** The volume's directory on the primary. */
  readonly volume: string
  readonly host: string
  /** The standby's disk, and then the primary's. */
  readonly disks: readonly PowerDisk[]
}

interface Wear {
  readonly bytesPerCopy: number
  readonly bytesPerDay: number
}

/** Flushes a disk, and returns all that has been written to it. */
function writtenBytes(disk: PowerDisk): number {
  disk.sync()
  const device = execFileSync('findmnt', ['-no', 'SOURCE', disk.path], { encoding: 'utf8' }).trim()
  const fields = readFileSync(`/sys/block/${basename(device)}/stat`, 'utf8').match(/\d+/g) ?? []
  return Number(fields[SECTORS_FIELD]) * SECTOR_BYTES
}

async function standbyOf(swarm: TestSwarm, service: string): Promise<Record<string, unknown>> {
  // The cast is safe because the route returns this type.
  const report = (await api(swarm.node(0).socket, 'GET', '/skein/status')) as StatusReport
  return { ...report.Standbys?.find(({ Name }) => Name === `${service}.1`) }
}

async function untilPaired(
  swarm: TestSwarm,
  disks: readonly PowerDisk[],
  service: string,
): Promise<Pair> {
  const isReady = async (): Promise<boolean> => (await standbyOf(swarm, service)).State === 'ready'
  await until('the standby', isReady, TIMEOUT_MS)
  const index = (await standbyOf(swarm, service)).Primary === 'n1' ? 0 : 1
  return {
    service,
    volume: join(swarm.node(index).dataDirectory, 'volumes', service),
    host: `127.${SUBNET}.0.${index + 1}`,
    disks: [at(disks, 1 - index), at(disks, index)],
  }
}

/** Waits until the standby has installed another copy. Asking its daemon would add writes. */
async function untilCopied({ disks, service }: Pair): Promise<void> {
  const marker = join(at(disks, 0).path, 'skein/volumes/.copies', service, 'marker')
  const before = statSync(marker).mtimeMs
  await until('a copy', () => Promise.resolve(statSync(marker).mtimeMs !== before), TIMEOUT_MS)
}

/** Makes one change for each copy, and returns the wear of each disk. */
async function measure(
  pair: Pair,
  disks: readonly PowerDisk[],
  change: (round: number) => Promise<void> | void,
): Promise<readonly Wear[]> {
  const runRounds = async (count: number): Promise<void> => {
    for (let round = 1; round <= count; round++) {
      await change(round)
      await untilCopied(pair)
    }
  }
  // The first copies still carry the data that was loaded.
  await runRounds(3)
  const [before, startMs] = [disks.map((disk) => writtenBytes(disk)), performance.now()]
  await runRounds(copies)
  const days = (performance.now() - startMs) / DAY_MS
  return disks.map((disk, index) => {
    const bytes = writtenBytes(disk) - at(before, index)
    return { bytesPerCopy: Math.round(bytes / copies), bytesPerDay: Math.round(bytes / days) }
  })
}

async function measurePostgres(swarm: TestSwarm, disks: readonly PowerDisk[]): Promise<string[]> {
  const flags = [...STANDBY, '--env', `POSTGRES_PASSWORD=${postgres.PASSWORD}`]
  await skeinOk(swarm.node(0), 'service', 'create', '--detach', ...postgres.serviceFlags(flags))
  const pair = await untilPaired(swarm, disks, 'db')
  const sql = (text: string): Promise<string> => postgres.sql(text, postgres.psqlCommand(pair.host))
  await until('the table', () => sql('create table items (id int primary key, note text)'))
  await sql(
    `insert into items select n, repeat(md5(n::text), 3) from generate_series(1, ${ROWS}) n`,
  )
  for (const statement of ['vacuum analyze items', 'checkpoint']) await sql(statement)
  using peer = new PowerDisk(DISK_MIB)
  const rsync = [
    '-a',
    '--delete',
    '--inplace',
    '--no-whole-file',
    '--fsync',
    pair.volume,
    peer.path,
  ]
  let id = ROWS
  const wear = await measure(pair, [...pair.disks, peer], async (round) => {
    for (let count = 0; count < 3; count++) await sql(`insert into items values (${++id}, 'new')`)
    if (round % Number(values['checkpoint-every']) === 0) await sql('checkpoint')
    const { code, stderr } = await run('rsync', rsync, { timeoutMs: TIMEOUT_MS })
    if (code !== 0) throw new Error(`rsync: ${stderr}`)
  })
  const size = execFileSync('du', ['-s', '--si', pair.volume], { encoding: 'utf8' }).split('\t')[0]
  record({ what: 'postgres', size, standby: wear[0], primary: wear[1], rsync: wear[2] })
  await skeinOk(swarm.node(0), 'service', 'rm', 'db')
  return row('PostgreSQL, against rsync', at(wear, 0), at(wear, 2))
}

async function measureFiles(
  swarm: TestSwarm,
  disks: readonly PowerDisk[],
  files: number,
): Promise<Wear> {
  const name = `files${files}`
  const flags = ['--name', name, ...STANDBY, '--mount', `src=${name},dst=/data`]
  await skeinOk(swarm.node(0), 'service', 'create', '--detach', ...flags, IMAGE, 'sleep', '86400')
  const pair = await untilPaired(swarm, disks, name)
  await writeSmallFiles(pair.volume, files)
  const change = (): void => writeFileSync(join(pair.volume, '0/0'), randomBytes(1_000))
  const wear = await measure(pair, pair.disks, change)
  record({ what: 'files', files, standby: wear[0], primary: wear[1] })
  await skeinOk(swarm.node(0), 'service', 'rm', name)
  return at(wear, 0)
}

function row(what: string, ours: Wear, theirs: Wear): string[] {
  return [
    what,
    ...[ours, theirs].map(({ bytesPerCopy }) => `${Math.round(bytesPerCopy / 1e3)} kB`),
    `${(ours.bytesPerCopy / theirs.bytesPerCopy).toFixed(2)}×`,
    `${(ours.bytesPerDay / 1e9).toFixed(2)} GB`,
  ]
}

async function main(): Promise<void> {
  using first = new PowerDisk(DISK_MIB)
  using second = new PowerDisk(DISK_MIB)
  const disks = [first, second]
  const program = { command: [resolve(values.program)], flags: [] }
  const settings = disks.map(({ path }) => ({ program, dataDirectory: join(path, 'skein') }))
  await using swarm = new TestSwarm(2, SUBNET, settings)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  await recordEnvironment([])
  const rows = [['', 'standby, per copy', 'peer', 'ratio', 'standby, per day']]
  for (const part of values.parts.split(',')) {
    progress(part)
    if (part === 'postgres') rows.push(await measurePostgres(swarm, disks))
    else if (part === 'files') {
      const one = await measureFiles(swarm, disks, 1)
      const many = await measureFiles(swarm, disks, Number(values.files))
      rows.push(row(`One of ${values.files} files, against a single file`, many, one))
    } else throw new Error(`part must be postgres or files, got "${part}"`)
  }
  process.stdout.write(`\n${markdownTable(rows)}\n`)
}

await main()
