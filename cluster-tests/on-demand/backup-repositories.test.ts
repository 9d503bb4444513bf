/** Tests scheduled backups against real SFTP and S3 servers, and after an upload has been killed. */
import { randomBytes } from 'node:crypto'
import { existsSync, globSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { BackupServer, S3_SECRET, missingServer } from '../harness/backup-servers.ts'
import * as backups from '../harness/backups.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SUBNET = 158
const missing = firstMissing('root', 'mounts', 'namespaces', 'restic')

/** Starts the service `db`, whose volume has one file with `content`. Returns that file's path. */
async function startService(swarm: TestSwarm, content: Buffer): Promise<string> {
  const node = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await skeinOk(node, 'service', 'create', '-d', '--name', 'db', '--mount', 'src=db,dst=/db', IMAGE)
  await swarm.untilRunning(node, 1)
  const path = join(node.dataDirectory, 'volumes/db/file')
  writeFileSync(path, content)
  return path
}

function schedule(node: Daemon, expression: string, ...more: readonly string[]): Promise<string> {
  const labels = [...backups.backupLabels(expression), ...more]
  const flags = labels.map((word) => (word === '--label' ? '--label-add' : word))
  return skeinOk(node, 'service', 'update', '--detach', ...flags, 'db')
}

/** Each mistake replaces a part of the settings, and has a cause that the error must name. */
async function roundTrip(
  t: ExecutionContext,
  start: (server: BackupServer) => Promise<string>,
  mistakes: readonly (readonly [RegExp | string, string, RegExp])[],
): Promise<void> {
  await using swarm = new TestSwarm(1, SUBNET)
  await using server = new BackupServer(swarm.directory)
  const [node, content, file] = [swarm.node(0), randomBytes(1 << 20), join(swarm.directory, 'env')]
  const [path, settings] = await Promise.all([startService(swarm, content), start(server)])
  writeFileSync(file, settings)
  await skeinOk(node, 'secret', 'create', 'repository', file)
  await schedule(node, '@yearly')
  const id = await backups.untilSnapshot(node, 'db')
  for (const [part, replacement, cause] of mistakes) {
    writeFileSync(file, settings.replace(part, replacement))
    const { stderr } = await skein(node, 'volume', 'snapshots', '--repository-file', file)
    t.regex(stderr, cause)
  }
  writeFileSync(file, settings.replace(backups.PASSWORD, 'another'))
  await skeinOk(node, 'secret', 'rotate', 'repository', file)
  await backups.untilBackupProblem(node, /RESTIC_PASSWORD does not open/)
  writeFileSync(file, settings)
  const rotatedMs = Date.now()
  await skeinOk(node, 'secret', 'rotate', 'repository', file)
  t.not(await backups.untilSnapshot(node, 'db', rotatedMs), id)
  t.deepEqual(await backups.backupProblems(node), [])
  await skeinOk(node, 'service', 'scale', 'db=0')
  writeFileSync(path, 'damaged')
  await until('a restore', () => skeinOk(node, 'volume', 'restore', '--snapshot', id, 'db'))
  t.true(readFileSync(path).equals(content))
  t.false([backups.PASSWORD, S3_SECRET, 'PRIVATE KEY'].some((text) => swarm.logs().includes(text)))
}

testUnless(missing ?? missingServer('sshd')).serial('a repository on an SFTP server', (t) =>
  roundTrip(t, (server) => server.startSftp(), [
    [/^10\.\S+/gm, 'other', /host key is not among the known hosts/],
    ['root@', 'sshd@', /does not accept the user or the private key/],
    [/root@([\d.]+):/, '//root@$1:23/', /Connection refused/],
    ['/repository', '/elsewhere', /there is no repository/],
  ]),
)

testUnless(missing ?? missingServer('minio')).serial('a repository on an S3 server', (t) =>
  roundTrip(t, (server) => server.startS3(), [
    [S3_SECRET, 'wrong-secret', /rejects AWS_SECRET_ACCESS_KEY/],
    ['=backups', '=nobody', /does not know AWS_ACCESS_KEY_ID/],
    [/-----BEGIN[^]*/, '', /certificate is not trusted/],
    ['/shop', '/elsewhere', /there is no repository/],
  ]),
)

/** Returns the PID of the daemon's child that is uploading. */
function uploader({ pid }: Daemon): number | undefined {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ')
  const found = children.find((child) => {
    return readFileSync(`/proc/${child}/cmdline`, 'utf8').includes('restic\0backup')
  })
  return found === undefined ? undefined : Number(found)
}

testUnless(missing).serial(
  "damage to the state's snapshots is a problem until it is repaired",
  async (t) => {
    await using swarm = new TestSwarm(1, SUBNET)
    const node = swarm.node(0)
    const repository = new backups.DirectoryRepository(swarm.directory)
    await Promise.all([swarm.start(), repository.restic('init')])
    await swarm.form(1)
    await repository.restic('backup', repository.file)
    const [pack = ''] = globSync(join(repository.path, 'data/*/*'))
    const intact = readFileSync(pack)
    writeFileSync(
      pack,
      intact.map((byte, position) => (position === 20 ? ~byte : byte)),
    )
    writeFileSync(join(swarm.directory, 'key'), randomBytes(16).toString('hex'))
    await skeinOk(node, 'secret', 'create', 'key', join(swarm.directory, 'key'))
    await skeinOk(node, 'secret', 'create', 'repository', repository.file)
    const flags = ['--backup-repository', 'repository', '--backup-key', 'key']
    await skeinOk(node, 'swarm', 'update', '--backup-schedule', '@yearly', ...flags)
    t.like(await backups.untilBackupProblem(node, /is corrupt/), { Kind: 'backup-damaged' })
    const { stdout, stderr } = await skein(node, 'volume', 'snapshots')
    t.regex(stdout, /\(swarm state\).* ago \(repository damaged\)$/m)
    t.regex(stderr, /the repository is damaged/)

    writeFileSync(pack, intact)
    await node.kill('SIGKILL')
    await node.start()
    await until('a good check', async () =>
      / ago$/m.test(await skeinOk(node, 'volume', 'snapshots')),
    )
    t.deepEqual(await backups.backupProblems(node), [])
  },
)

testUnless(missing).serial(
  'neither a killed upload nor its lock stops later backups',
  async (t) => {
    await using swarm = new TestSwarm(1, SUBNET)
    const node = swarm.node(0)
    const repository = new backups.DirectoryRepository(swarm.directory)
    const content = randomBytes(150 << 20)
    const [path] = await Promise.all([startService(swarm, content), repository.restic('init')])
    const locks = (): number =>
      readdirSync(join(repository.path, 'locks')).filter((name) => !name.includes('tmp')).length
    const untilUploading = (lockCount: number): Promise<number> =>
      until('an upload', () => Promise.resolve(locks() >= lockCount && uploader(node)), 60_000)
    await skeinOk(node, 'secret', 'create', 'repository', repository.file)
    await schedule(node, '@yearly', '--label', 'skein.backup.keep=1')

    process.kill(await untilUploading(1), 'SIGKILL')
    await backups.untilBackupProblem(node, /killed by SIGKILL/)
    const orphan = await untilUploading(2)
    await node.kill('SIGKILL')
    await until('restic to end', () => Promise.resolve(!existsSync(`/proc/${orphan}/cwd`)))
    t.deepEqual(JSON.parse(await repository.restic('snapshots', '--json', '--no-lock')), [])
    await node.start()
    const first = await backups.untilSnapshot(node, 'db')
    await repository.restic('restore', first, '--target', join(swarm.directory, 'out'))
    t.true(readFileSync(join(swarm.directory, 'out/db/file')).equals(content))
    t.true(locks() > 0, 'the killed upload has left its lock')

    writeFileSync(path, 'small')
    const changedMs = Date.now()
    await schedule(node, '*/10 * * * * *')
    await backups.untilSnapshot(node, 'db', changedMs)
    await schedule(node, '@yearly')
    await until('the locks to go', () => Promise.resolve(locks() === 0))
    const remaining = await backups.listSnapshots(node, 'db')
    t.false(remaining.some(({ ID }) => ID.startsWith(first)))
    t.deepEqual(await backups.backupProblems(node), [])
    // A backup that began before the schedule changed releases its lock between its steps.
    const check = (): Promise<string | undefined> =>
      repository.restic('check', '--read-data').catch((error: unknown) => {
        if (!/already locked/.test(String(error))) throw error
        return undefined
      })
    t.regex(await until('an unlocked repository', check), /no errors were found/)
    const staging = join(node.dataDirectory, 'volumes/.backups/staging')
    await until('the staged copy to go', () => Promise.resolve(!existsSync(staging)))
  },
)

testUnless(missing).serial('an upload that another restic has pruned is repeated', async (t) => {
  await using swarm = new TestSwarm(1, SUBNET)
  const node = swarm.node(0)
  const repository = new backups.DirectoryRepository(swarm.directory)
  const content = randomBytes(150 << 20)
  await Promise.all([startService(swarm, content), repository.restic('init')])
  await skeinOk(node, 'secret', 'create', 'repository', repository.file)
  await schedule(node, '@yearly')
  const hasPack = (): boolean =>
    globSync(join(repository.path, 'data/*/*')).some((path) => !path.includes('-tmp-'))
  const pid = await until('a pack', () => Promise.resolve(hasPack() && uploader(node)), 60_000)
  process.kill(pid, 'SIGSTOP')
  await repository.restic('unlock', '--remove-all')
  await repository.restic('prune')
  process.kill(pid, 'SIGCONT')

  const isNoticed = () => Promise.resolve(swarm.logs().includes('new snapshot was missing'))
  await until('the loss to be noticed', isNoticed, 2 * backups.BACKUP_TIMEOUT_MS)
  const id = await backups.untilSnapshot(node, 'db')
  const listed = await backups.listSnapshots(node, 'db')
  t.deepEqual(
    listed.map(({ ID }) => ID.slice(0, id.length)),
    [id],
  )
  await repository.restic('restore', id, '--target', join(swarm.directory, 'out'))
  t.true(readFileSync(join(swarm.directory, 'out/db/file')).equals(content))
  t.deepEqual(await backups.backupProblems(node), [])
})
