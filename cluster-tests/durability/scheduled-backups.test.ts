/** Backs up a worker's volumes and the swarm's state with restic, and restores them elsewhere. */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { DirectoryRepository, PASSWORD, backupLabels, backupProblems } from '../harness/backups.ts'
import { listSnapshots, untilBackupProblem, untilSnapshot } from '../harness/backups.ts'
import { createJournal, readJournal, untilAdopted, untilTakenOver } from '../harness/pairs.ts'
import { SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const KEY = 'a-key-that-only-managers-know'

function fileIn({ dataDirectory }: Daemon, volume: string): string {
  return join(dataDirectory, 'volumes', volume, 'file')
}

testRequiring('root', 'mounts', 'restic').serial(
  'volumes and the state are backed up, and a new swarm restores them from the repository',
  async (t) => {
    await using swarm = new TestSwarm(3, 157)
    await swarm.start()
    const [manager, worker, fresh] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const ok = (...args: readonly string[]): Promise<string> => skeinOk(manager, ...args)
    const repository = new DirectoryRepository(swarm.directory)
    const keyFile = join(swarm.directory, 'key')
    writeFileSync(keyFile, `${KEY}\n`)
    await ok('swarm', 'init')
    await Promise.all([swarm.loadImage(), swarm.join(worker, 'worker')])
    await ok('secret', 'create', 'repository', repository.file)
    await ok('secret', 'create', 'key', keyFile)
    await ok(
      ...['service', 'create', '--detach', '--name', 'db', ...backupLabels('@yearly')],
      ...['--mount', 'src=data,dst=/data', '--mount', 'src=log,dst=/log'],
      ...['--constraint', 'node.hostname!=n1', IMAGE],
    )

    await untilBackupProblem(manager, /volumes data, log on n2 failed: .*not on a disk of its own/)
    t.false(existsSync(repository.path), 'nothing is created where a disk may be missing')
    writeFileSync(fileIn(worker, 'data'), 'first')
    await repository.restic('init')
    const id = await untilSnapshot(manager, 'db')
    t.deepEqual(await backupProblems(manager), [])
    t.is(await repository.restic('dump', id, '/data/file'), 'first')
    t.regex(await ok('service', 'inspect', '--pretty', 'db'), new RegExp(`Last Snapshot:\\s+${id}`))
    t.regex((await skein(manager, 'secret', 'rm', 'repository')).stderr, /in use .*: db/)

    const state = ['--backup-repository', 'repository', '--backup-key', 'key']
    await ok('swarm', 'update', '--backup-schedule', '@yearly', ...state)
    await ok('service', 'scale', 'db=0')
    writeFileSync(fileIn(worker, 'data'), 'second')
    const restore = ['volume', 'restore', '--snapshot', id, 'data']
    await until('the volume to be free', () => ok(...restore))
    const volumes = readdirSync(join(worker.dataDirectory, 'volumes'))
    const kept = volumes.find((name) => name.startsWith('data-kept-')) ?? 'none'
    t.is(readFileSync(fileIn(worker, 'data'), 'utf8'), 'first')
    t.is(readFileSync(fileIn(worker, kept), 'utf8'), 'second')
    await until('the state', async () => (await listSnapshots(worker, '(swarm state)')).length > 0)
    await until('a check', async () =>
      /CHECKED\n.* ago$/m.test(await ok('volume', 'snapshots', 'data')),
    )
    await ok('service', 'update', '--detach', '--label-add', 'skein.backup=off', 'db')
    await until(
      'the backup to end',
      async () => !(await ok('service', 'inspect', 'db')).includes('SkeinBackups'),
    )
    t.regex(await ok('node', 'revoke', '--force', 'n2'), /should replace: repository\n/)

    await skeinOk(fresh, 'swarm', 'init')
    const source = ['--snapshot', 'latest', '--repository-file', repository.file]
    const args = ['--host', `unix://${fresh.socket}`, 'swarm', 'restore', ...source]
    const { stdout, stderr } = spawnSync(SKEIN, args, { input: KEY, encoding: 'utf8' })
    t.regex(stdout, /^service db$/m, stderr)
    t.regex(stderr, /to resume the backups of its state, run: .*--backup-key key/)
    await skeinOk(fresh, 'volume', 'restore', '--snapshot', 'latest', 'data')
    t.is(readFileSync(fileIn(fresh, 'data'), 'utf8'), 'first')
    t.regex(await skeinOk(fresh, 'timeline'), /volume-restored +data +.* from snapshot \w{8}/)
    t.false([PASSWORD, KEY, repository.path].some((value) => swarm.logs().includes(value)))
  },
)

testRequiring(...SITE_NEEDS, 'restic').serial(
  'the new primary makes the backups after a takeover without a quorum (long)',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'manager' })
    const repository = new DirectoryRepository(site.directory)
    await repository.restic('init')
    await site.ok('secret', 'create', 'repository', repository.file)
    const { primary, standby } = await createJournal(site)
    const labels = backupLabels('@yearly').map((word) => word.replace('--label', '--label-add'))
    await site.ok('service', 'update', '--detach', ...labels, 'journal')
    const first = await untilSnapshot(standby.daemon, 'journal')
    const snapshots = () => listSnapshots(standby.daemon, 'journal')

    await primary.cutPower()
    await readJournal(site, standby)
    await untilTakenOver(site, 'journal', standby)
    await until('a backup by the new primary', async () => (await snapshots()).length === 2)
    const journal = await repository.restic('dump', 'latest', '/journal/index.html')
    t.is(journal, `${primary.name}\n${standby.name}\n`)
    t.deepEqual(await backupProblems(standby.daemon), [])

    await primary.start()
    await untilAdopted(site, 'journal')
    await until(
      'the report',
      async () => (await untilSnapshot(primary.daemon, 'journal')) !== first,
    )
    const nodes = (await snapshots()).map(({ Node }) => Node)
    t.deepEqual(nodes.toSorted(), [primary.name, standby.name].toSorted())
    t.deepEqual(await backupProblems(primary.daemon), [])
  },
)
