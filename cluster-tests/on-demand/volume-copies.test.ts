/** Measures copies of a volume between simulated hosts, and interrupts them in several ways. */
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { CopyNodes } from '../../src/features/volume-copies/testing/copy-nodes.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { IMAGE } from '../harness/swarm.ts'

const MB = 1_000_000
const MIB = 2 ** 20

const hostTest = testRequiring('namespaces', 'nftables', 'mounts').serial

function tablePath(daemon: Daemon): string {
  return join(daemon.dataDirectory, 'volumes/db/table')
}

function writeRandom(path: string, position: number, sizeBytes: number): void {
  const file = fs.openSync(path, fs.constants.O_WRONLY | fs.constants.O_CREAT)
  for (let done = 0; done < sizeBytes; done += MIB) {
    const bytes = randomBytes(Math.min(MIB, sizeBytes - done))
    fs.writeSync(file, bytes, 0, bytes.length, position + done)
  }
  fs.closeSync(file)
}

async function hasSameTable(a: Daemon, b: Daemon): Promise<boolean> {
  return (await run('cmp', [tablePath(a), tablePath(b)])).code === 0
}

function copyVolume(manager: Daemon, ...options: readonly string[]): Promise<CommandResult> {
  const argv = ['--host', `unix://${manager.socket}`, 'volume', 'copy', '--quiet', 'db']
  return run(SKEIN, [...argv, ...options], { timeoutMs: 10 * 60_000 })
}

function processFigure({ pid }: Daemon, file: 'io' | 'status', name: string): number {
  const text = fs.readFileSync(`/proc/${pid}/${file}`, 'utf8')
  return Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(text)?.[1])
}

/** Returns what rsync sends and receives to update `old`, without any transport's overhead. */
function rsyncBytes(current: string, old: string): number | string {
  const options = ['--ignore-times', '--no-whole-file', '--stats', '--no-human-readable']
  const { stdout, error } = spawnSync('rsync', [...options, current, old], { encoding: 'utf8' })
  if (error !== undefined) return 'rsync is not installed'
  const totals = [...stdout.matchAll(/^Total bytes \w+: (\d+)/gm)]
  return totals.reduce((sum, [, bytes]) => sum + Number(bytes), 0)
}

hostTest(
  'a 500 MB volume with 1 % changed costs at most 3 % of its size on the wire',
  async (t) => {
    t.timeout(15 * 60_000)
    using hosts = new TestHosts('vcopy', '10.196.1', 2)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    const [n1, n2] = [swarm.node(0), swarm.node(1)]
    await skeinOk(n1, 'run', '--detach', '--volume', 'db:/data', IMAGE, 'sleep', '1000')
    writeRandom(tablePath(n1), 0, 500 * MB)
    const counters = (): readonly number[] => [
      hosts.bytes(1, 'rx') + hosts.bytes(1, 'tx'),
      ...[n1, n2].map((daemon) => processFigure(daemon, 'io', 'write_bytes')),
    ]
    const copy = async (title: string): Promise<number> => {
      const [before, startMs] = [counters(), performance.now()]
      const { stdout: summary, stderr } = await copyVolume(n1, '--from=n1', '--to=n2')
      t.is(stderr, '')
      const seconds = Math.round(performance.now() - startMs) / 1000
      const [wireBytes = NaN, ...writtenBytes] = counters().map((now, i) => now - (before[i] ?? 0))
      const peakKib = [n1, n2].map((daemon) => processFigure(daemon, 'status', 'VmHWM'))
      t.log(title, JSON.stringify({ summary, seconds, wireBytes, writtenBytes, peakKib }))
      t.true(await hasSameTable(n1, n2))
      return wireBytes
    }
    await copy('first copy')
    await copy('unchanged')

    const old = join(swarm.directory, 'old-table')
    await run('cp', [tablePath(n2), old])
    for (let index = 0; index < 5; index++) writeRandom(tablePath(n1), (index * 97 + 3) * MB, MIB)
    t.true((await copy('1 % changed')) <= 0.03 * 500 * MB)
    t.log('rsync', rsyncBytes(tablePath(n1), old))
  },
)

hostTest('a copy resumes after a cut link, and after a kill of each daemon', async (t) => {
  t.timeout(15 * 60_000)
  const sizeBytes = 50 * MB
  using hosts = new TestHosts('vcopy', '10.196.2', 3)
  await using swarm = new HostSwarm(hosts)
  await swarm.start()
  await swarm.form(1)
  const [manager, source, destination] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  await skeinOk(source, 'volume', 'create', 'db')
  writeRandom(tablePath(source), 0, sizeBytes)
  hosts.limitBandwidth(30)
  const startBytes = hosts.bytes(2, 'rx')
  const untilReceived = (bytes: number): Promise<unknown> =>
    until(
      `${bytes} bytes`,
      () => Promise.resolve(hosts.bytes(2, 'rx') - startBytes > bytes),
      180_000,
    )
  const first = copyVolume(manager, '--from=n2', '--to=n3')

  await untilReceived(8 * MB)
  hosts.setLink(2, 'down')
  await until(
    'the destination to be down',
    async () => (await swarm.nodes(manager)).some(({ Status }) => Status.State === 'down'),
    60_000,
  )
  hosts.setLink(2, 'up')
  for (const [index, daemon] of [source, destination, manager].entries()) {
    await untilReceived((18 + 10 * index) * MB)
    await daemon.kill()
    await daemon.start()
  }
  t.regex((await first).stderr, /run the command again to resume/)
  t.false(fs.existsSync(tablePath(destination)))
  await until(
    'the copy',
    async () => (await copyVolume(manager, '--from=n2', '--to=n3')).code === 0,
    180_000,
  )
  t.true(await hasSameTable(source, destination))
  const receivedBytes = hosts.bytes(2, 'rx') - startBytes
  t.log({ sizeBytes, receivedBytes })
  t.true(receivedBytes < 1.3 * sizeBytes)
})

hostTest(
  'a volume fits on a disk that cannot hold it twice, and a full disk loses nothing',
  async (t) => {
    using disk = new SmallDisk(160)
    await using nodes = await CopyNodes.start({ b: disk.path })
    const [source, copy] = [nodes.path('a/db/table'), nodes.path('b/db/table')]
    nodes.write('a/db/table', randomBytes(100 * MB))
    await nodes.copy()
    writeRandom(source, 50 * MB, MB)
    await nodes.copy()
    const expected = fs.readFileSync(source)
    writeRandom(source, 0, 100 * MB)
    await t.throwsAsync(nodes.copy(), {
      code: 'STORAGE_FULL',
      message: /^node b: not enough disk space/,
    })
    t.true(fs.readFileSync(copy).equals(expected))
    t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])
  },
)

hostTest('a volume can be copied off a full disk, and still gets a new generation', async (t) => {
  using disk = new SmallDisk(16)
  await using nodes = await CopyNodes.start({ a: disk.path })
  nodes.hasIdentities = true
  nodes.write('a/db/table', 'rows')
  await nodes.node('a').volumes.identities.ensure('db')
  await using user = await nodes.use('a')
  t.truthy(user)
  disk.fill()
  t.like(await nodes.copy(), { versions: { db: { generation: 1 } } })
  t.like(await nodes.node('a').volumes.find('db'), { version: { generation: 2 } })
  disk.free()
})
