/** Recovers PostgreSQL from scheduled backups: after a dropped table, and after losing everything. */
import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { ROOT, SKEIN, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { BackupServer, missingServer } from '../harness/backup-servers.ts'
import * as backups from '../harness/backups.ts'
import {
  Client,
  SUBNET,
  TIMEOUT_MS,
  missingPostgres,
  serviceFlags,
  sql,
} from '../harness/postgres.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const missing = missingPostgres ?? firstMissing('root', 'mounts', 'namespaces', 'restic')
const CHECKSUM = "select count(*), md5(string_agg(note, '' order by id)) from orders"

/** Starts PostgreSQL on the second node, with 500,000 orders. Returns their checksum. */
async function startDatabase(swarm: TestSwarm): Promise<string> {
  const ok = (...args: readonly string[]): Promise<string> => skeinOk(swarm.node(0), ...args)
  await swarm.form(1)
  await swarm.loadImage()
  await swarm.tolerateSlowStarts()
  await ok('node', 'update', '--availability', 'pause', 'n1')
  await ok('service', 'create', '--detach', ...serviceFlags())
  const table = 'create table if not exists numbers (n int primary key); select 1'
  await until('PostgreSQL to start', () => sql(table), TIMEOUT_MS)
  await ok('node', 'update', '--availability', 'active', 'n1')
  await sql(
    'create table orders as select id, md5(id::text) note from generate_series(1, 500000) id',
  )
  return await sql(CHECKSUM)
}

function pausesOf(daemon: Daemon): string {
  const lines = daemon.log().matchAll(/"pausedMs":(\d+).*made a scheduled backup/g)
  return `${[...lines].map(([, pausedMs]) => pausedMs).join(', ')} ms`
}

function secondsSince(startMs: number): string {
  return `${((Date.now() - startMs) / 1000).toFixed(1)} s`
}

testUnless(missing).serial(
  'a dropped table outlives the copy in an earlier snapshot',
  async (t) => {
    await using swarm = new TestSwarm(3, SUBNET)
    const [manager, source] = [swarm.node(0), swarm.node(1)]
    const ok = (...args: readonly string[]): Promise<string> => skeinOk(manager, ...args)
    const repository = new backups.DirectoryRepository(swarm.directory)
    await Promise.all([swarm.start(), repository.restic('init')])
    const checksum = await startDatabase(swarm)
    await ok('secret', 'create', 'repository', repository.file)
    const label = (text: string) => ok('service', 'update', '--detach', '--label-add', text, 'db')
    await label('skein.backup.repository=repository')
    const table = (await sql("select pg_relation_filepath('orders')")).trim()
    const copy = join(manager.dataDirectory, 'volumes/db/pgdata', table)

    await using client = new Client()
    await client.untilMoreRows()
    const [acknowledged, startMs] = [[...client.acknowledged], Date.now()]
    client.longestGapMs = 0
    await label('skein.backup=*/20 * * * * *')
    const before = await backups.untilSnapshot(manager, 'db')
    await client[Symbol.asyncDispose]()
    t.log(
      `first backup: ${secondsSince(startMs)}; longest wait of a writer: ${Math.round(client.longestGapMs)} ms`,
    )
    await label('skein.volumes.copy=*/10 * * * * *')
    await until('the copy', () => Promise.resolve(existsSync(copy)), TIMEOUT_MS)

    await sql('drop table orders; checkpoint')
    await sql('checkpoint')
    const droppedMs = Date.now()
    await until('the copy to lose the table', () => Promise.resolve(!existsSync(copy)), TIMEOUT_MS)
    await backups.untilSnapshot(manager, 'db', droppedMs)
    await t.throwsAsync(sql(CHECKSUM), { message: /"orders" does not exist/ })
    t.log(await ok('volume', 'snapshots', 'db'), `\npauses: ${pausesOf(source)}`)

    const restoreMs = Date.now()
    await ok('service', 'scale', 'db=0')
    await until('a restore', () =>
      ok('volume', 'restore', '--node', 'n2', '--snapshot', before, 'db'),
    )
    await ok('service', 'scale', '--detach', 'db=1')
    t.is(await until('PostgreSQL to start', () => sql(CHECKSUM), TIMEOUT_MS), checksum)
    t.log(`the table is back after ${secondsSince(restoreMs)}: ${checksum}`)
    const stored = new Set((await sql('select n from numbers')).split('\n').map(Number))
    t.true(acknowledged.every((number) => stored.has(number)))
    await until('the copy to get the table', () => Promise.resolve(existsSync(copy)), TIMEOUT_MS)
    await until('a healthy status', () => ok('status'), TIMEOUT_MS)
  },
)

/**
 * Returns the guide's blocks of commands in a section. Its nodes are `n1` and `n2` here, and they
 * already run Skein, so `swarm init` replaces `machine init`.
 */
function guideCommands(heading: string): string[] {
  const guide = readFileSync(join(ROOT, 'docs/guides/back-up-and-recover.md'), 'utf8')
  const section = guide.split(/^## /m).find((text) => text.startsWith(`${heading}\n`)) ?? ''
  const blocks = section.matchAll(/```sh\n *# On your laptop\n([^`]*)```/g)
  return [...blocks].map(([, commands = '']) =>
    commands
      .replace(/machine init .*/, 'swarm init')
      .replaceAll('shop-', 'n')
      .replace('my-app:1', IMAGE),
  )
}

async function shell(manager: Daemon, directory: string, commands = 'false'): Promise<string> {
  const prelude = 'cd "$1"; skein() { "$0" "$@"; }'
  const env = { SKEIN_HOST: `unix://${manager.socket}` }
  const args = ['-ec', `${prelude}\n${commands}`, SKEIN, directory]
  const { code, stdout, stderr } = await run('sh', args, { env, timeoutMs: TIMEOUT_MS })
  if (code !== 0) throw new Error(`${commands}\n${stdout}${stderr}`)
  return `${stdout}${stderr}`
}

testUnless(missing ?? missingServer('sshd')).serial(
  'after all machines are lost, the guide brings the app back from an SFTP server',
  async (t) => {
    await using fresh = new TestSwarm(3, SUBNET)
    await using server = new BackupServer(fresh.directory)
    const safe = join(fresh.directory, 'safe')
    mkdirSync(safe)
    let checksum: string
    {
      await using lost = new TestSwarm(3, SUBNET)
      const manager = lost.node(0)
      await lost.start()
      checksum = await startDatabase(lost)
      writeFileSync(join(lost.directory, 'repository.env'), await server.startSftp())
      for (const commands of guideCommands('Schedule backups'))
        await shell(manager, lost.directory, commands)
      await backups.untilSnapshot(manager, 'db')
      const hasState = async () =>
        (await backups.listSnapshots(manager, '(swarm state)')).length > 0
      await until('a snapshot of the state', hasState, TIMEOUT_MS)
      for (const name of ['repository.env', 'swarm.key', 'images.tar'])
        copyFileSync(join(lost.directory, name), join(safe, name))
      t.log(`pause: ${pausesOf(lost.node(1))}`)
    }

    await fresh.start()
    const [manager, startMs] = [fresh.node(0), Date.now()]
    const [init, ...rest] = guideCommands('Recover from the loss of all machines')
    await shell(manager, safe, init)
    for (const node of [fresh.node(1), fresh.node(2)]) await fresh.join(node, 'worker')
    for (const commands of rest) t.log(await shell(manager, safe, commands))
    t.is(await until('PostgreSQL to start', () => sql(CHECKSUM), TIMEOUT_MS), checksum)
    t.log(`the app is back ${secondsSince(startMs)} after swarm init: ${checksum}`)
    t.truthy(await backups.untilSnapshot(manager, 'db', startMs))
    t.deepEqual(await backups.backupProblems(manager), [])
  },
)
