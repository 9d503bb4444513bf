/**
 * Checks how a node behaves when its disk is full and its reserves are used up: the error is clear,
 * no acknowledged write is lost, and the swarm keeps running. Once space is freed, the node resumes
 * without a restart.
 */
import { randomBytes } from 'node:crypto'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { fetchText } from '../harness/http.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'
import { BALLAST_FILE } from '../../src/host/ballast.ts'

const DISK_MIB = 24
const diskTest = testRequiring('mounts').serial

/** Without its ballast, a node cannot reopen its log until space is freed. */
function fillWithoutBallast(disk: SmallDisk, daemon: Daemon): void {
  rmSync(join(daemon.dataDirectory, BALLAST_FILE), { force: true })
  disk.fill()
}

/** Writes until a write is rejected. Returns the number of acknowledged writes and the error. */
async function writeUntilRejected(
  daemon: Daemon,
): Promise<{ readonly acknowledged: number; readonly error: string }> {
  const id = await nodeIdOf(daemon)
  for (let count = 0; count < 200; count += 1) {
    const label = `n${count}=${'x'.repeat(60_000)}`
    const result = await skein(daemon, 'node', 'update', '--label-add', label, id)
    if (result.code !== 0) return { acknowledged: count, error: result.stderr }
  }
  throw new Error('200 writes on a full disk were acknowledged')
}

/** Waits until `daemon` is an active member again. */
async function untilActive(t: ExecutionContext, daemon: Daemon): Promise<void> {
  const startedAt = performance.now()
  // The daemon's delay between attempts to resume its membership can reach 30 s.
  await until(
    'the node to become active again',
    async () => (await skeinOk(daemon, 'info')).includes('Swarm: active'),
    40_000,
  )
  t.log(`active again after ${(performance.now() - startedAt).toFixed(0)} ms`)
}

function labelNames(count: number): readonly string[] {
  return Array.from({ length: count }, (_, index) => `n${index}`)
}

/**
 * The commit index reaches the disk after the write is acknowledged, so a manager that has reopened
 * its log applies the last entries only once it has been elected.
 */
async function untilLabelled(daemon: Daemon, names: readonly string[]): Promise<void> {
  await until('every acknowledged label', async () => {
    const text = await skeinOk(daemon, 'node', 'inspect', 'self')
    return names.every((name) => text.includes(`"${name}": "xxx`))
  })
}

/** Counts the log lines saying that the node is not participating in the swarm. */
function countLoggedOutages(daemon: Daemon): number {
  const lines = daemon.log().split('\n')
  return lines.filter((line) =>
    line.includes('"msg":"this node is not participating in the swarm"'),
  ).length
}

diskTest('a single manager reports a full disk and loses no acknowledged write', async (t) => {
  using disk = new SmallDisk(DISK_MIB)
  await using swarm = new TestSwarm(1, 41, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  const daemon = swarm.node(0)
  const before = pids(await createWeb(swarm, 2, 8041))
  fillWithoutBallast(disk, daemon)
  const { acknowledged, error } = await writeUntilRejected(daemon)
  t.log(`${acknowledged} writes acknowledged; then: ${error.trim()}`)
  t.regex(error, /disk is full/)
  await until('the error to be logged', async () => {
    const log = await Promise.resolve(daemon.log())
    return log.includes('STORAGE_FULL') && log.includes('is not participating in the swarm')
  })

  const info = await until('the node to report the error', async () => {
    const text = await skeinOk(daemon, 'info')
    return text.includes('Swarm: error') && text
  })
  t.regex(info, /Error: .*disk is full/)
  const nodes = await skein(daemon, 'node', 'ls')
  t.not(nodes.code, 0)
  t.regex(nodes.stderr, /disk is full/)
  t.regex((await skein(daemon, 'service', 'scale', '--detach', 'web=9')).stderr, /disk is full/)
  for (const pid of before)
    t.notThrows(() => process.kill(pid, 0), 'the container must keep running')
  t.regex(await until('a response', () => fetchText(daemon.host, 8041)), /^replica/)

  const { pid } = daemon
  disk.free()
  await untilActive(t, daemon)
  t.is(daemon.pid, pid)
  t.is(countLoggedOutages(daemon), 1, 'the outage must be logged once, not on every attempt')
  t.deepEqual(pids(await swarm.untilRunning(daemon, 2)), before)
  t.regex(await until('a response', () => fetchText(daemon.host, 8041)), /^replica/)
  await untilLabelled(daemon, labelNames(acknowledged))
  await skeinOk(daemon, 'service', 'scale', '--detach', 'web=3')
  await swarm.untilRunning(daemon, 3)
})

diskTest('a manager whose log runs out of space reopens it with the ballast (long)', async (t) => {
  using disk = new SmallDisk(128)
  await using swarm = new TestSwarm(1, 41, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  const daemon = swarm.node(0)
  disk.fill()
  const { acknowledged, error } = await writeUntilRejected(daemon)
  t.regex(error, /disk is full/)
  await untilActive(t, daemon)
  await untilLabelled(daemon, labelNames(acknowledged))
  disk.fill()
  await skeinOk(daemon, 'node', 'update', '--label-rm', `n${acknowledged - 1}`, 'n1')
})

diskTest('a node whose disk stays full can leave the swarm and shut down', async (t) => {
  using disk = new SmallDisk(DISK_MIB)
  await using swarm = new TestSwarm(1, 41, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  const daemon = swarm.node(0)
  await createWeb(swarm, 1, 8041)
  fillWithoutBallast(disk, daemon)
  await writeUntilRejected(daemon)
  await until('an attempt to fail', async () =>
    (await skeinOk(daemon, 'info')).includes('could not resume the swarm membership'),
  )
  t.regex((await skein(daemon, 'swarm', 'leave')).stderr, /--force/)
  await skeinOk(daemon, 'swarm', 'leave', '--force')
  t.regex(await skeinOk(daemon, 'info'), /Swarm: inactive/)
  t.deepEqual(swarm.containerPids(), [])
  disk.free()
  await skeinOk(daemon, 'swarm', 'init')
  fillWithoutBallast(disk, daemon)
  await writeUntilRejected(daemon)
  await daemon.kill('SIGTERM')
  t.regex(daemon.log(), /"msg":"stopped"\}\n$/)
})

/** Limits the size of the daemon's files, to simulate a disk that temporarily rejects writes. */
async function limitFileSize(daemon: Daemon, sizeBytes: number | 'unlimited'): Promise<void> {
  const limit = `--fsize=${sizeBytes}:unlimited`
  const { code, stderr } = await run('prlimit', ['--pid', String(daemon.pid), limit])
  if (code !== 0) throw new Error(stderr)
}

test.serial(
  'a disk that temporarily rejects writes loses no acknowledged write (long)',
  async (t) => {
    await using swarm = new TestSwarm(1, 41, [{ wrapper: ['env', '--ignore-signal=XFSZ'] }])
    await swarm.start()
    await swarm.form(1)
    const daemon = swarm.node(0)
    const id = await nodeIdOf(daemon)
    const write = (name: string): Promise<CommandResult> => {
      return skein(daemon, 'node', 'update', '--label-add', `${name}=${'x'.repeat(70_000)}`, id)
    }
    for (const name of ['a', 'b', 'c', 'd']) t.is((await write(name)).code, 0)
    await limitFileSize(daemon, 300_000)
    t.regex((await write('e')).stderr, /File too large/)
    const hasFailed = async (): Promise<boolean> => {
      return (await skeinOk(daemon, 'info')).includes('could not resume the swarm membership')
    }
    await until('an attempt to fail', hasFailed)
    await limitFileSize(daemon, 'unlimited')
    await untilActive(t, daemon)
    await untilLabelled(daemon, ['a', 'b', 'c', 'd'])

    await limitFileSize(daemon, 300_000)
    t.not((await write('f')).code, 0)
    rmSync(join(daemon.dataDirectory, 'swarm', 'raft'), { recursive: true })
    await limitFileSize(daemon, 'unlimited')
    const info = await until('the daemon to report the missing log', async () => {
      const output = await skeinOk(daemon, 'info')
      return output.includes('is missing') && output
    })
    t.regex(info, /Swarm: error[^]* Error: .*see docs\/guides\/troubleshooting\.md/)
  },
)

diskTest(
  'a daemon starts on a full disk without a ballast, and resumes once space is freed (long)',
  async (t) => {
    using disk = new SmallDisk(DISK_MIB)
    await using swarm = new TestSwarm(1, 42, [{ dataDirectory: join(disk.path, 'n1') }])
    await swarm.start()
    await swarm.form(1)
    const daemon = swarm.node(0)
    const before = pids(await createWeb(swarm, 1, 8042))
    await daemon.kill('SIGTERM')
    fillWithoutBallast(disk, daemon)
    await daemon.start()
    t.regex(await skeinOk(daemon, 'info'), /Swarm: error[^]* Error: .*disk is full/)
    for (const pid of before)
      t.notThrows(() => process.kill(pid, 0), 'the container must keep running')
    disk.free()
    await untilActive(t, daemon)
    t.deepEqual(pids(await swarm.untilRunning(daemon, 1)), before)
  },
)

diskTest(
  'an image that does not fit is rejected clearly and loads once space is freed',
  async (t) => {
    using disk = new SmallDisk(DISK_MIB)
    await using swarm = new TestSwarm(1, 42, [{ dataDirectory: join(disk.path, 'n1') }])
    await swarm.start()
    await swarm.form(1)
    disk.fill()
    const loadError = await t.throwsAsync(swarm.loadImage())
    t.log(loadError.message.trim())
    t.regex(loadError.message, /exit 1\n.*the disk is full/)
    disk.free()
    await swarm.loadImage()
    await skeinOk(swarm.node(0), 'service', 'create', '--detach', '--name', 'w', 'hello:1')
    await swarm.untilRunning(swarm.node(0), 1)
  },
)

for (const [role, fullIndex] of [
  ['the leader', 0],
  ['a follower', 2],
] as const) {
  diskTest(
    `the swarm keeps running when ${role} among three managers has a full disk (long)`,
    async (t) => {
      using disk = new SmallDisk(DISK_MIB)
      const small = { dataDirectory: join(disk.path, `n${fullIndex + 1}`) }
      const settings = [{}, {}, {}].map((defaults, index) =>
        index === fullIndex ? small : defaults,
      )
      await using swarm = new TestSwarm(3, 43 + fullIndex, settings)
      await swarm.start()
      await swarm.form(3)
      const tasks = await createWeb(swarm, 3, 8043)
      const victim = swarm.node(fullIndex)
      const victimId = await nodeIdOf(victim)
      const victimPids = pids(tasks.filter((task) => task.NodeID === victimId))
      t.is(victimPids.length, 1)
      const others = swarm.daemons.filter((daemon) => daemon !== victim)
      fillWithoutBallast(disk, victim)
      const { error } = await writeUntilRejected(victim)
      t.regex(error, /disk is full/)
      t.regex(await skeinOk(victim, 'info'), /Swarm: error[^]* Error: .*disk is full/)
      const startedAt = performance.now()
      const next = await swarm.leader(others)
      await skeinOk(next, 'service', 'scale', '--detach', 'web=4')
      t.log(`writes resumed ${(performance.now() - startedAt).toFixed(0)} ms after the error`)
      for (const pid of victimPids)
        t.notThrows(() => process.kill(pid, 0), 'the container must keep running')
      t.regex(await fetchText(victim.host, 8043), /^replica/)
      await until('four replicas on the others', async () => {
        const running = await swarm.running(next)
        return running.filter((task) => task.NodeID !== victimId).length === 4
      })
      t.regex(await skeinOk(next, 'node', 'ls'), /Down/)
      t.regex(
        await skeinOk(next, 'node', 'inspect', victimId),
        /"Message": "raft log: the disk is full/,
      )

      disk.free()
      await untilActive(t, victim)
      await swarm.untilReady(next, 3)
      await swarm.untilRunning(victim, 4)
      await skeinOk(victim, 'service', 'scale', '--detach', 'web=2')
      await swarm.untilRunning(next, 2)
      await until('only two containers to remain', async () => {
        return Promise.resolve(swarm.containerPids().length === 2)
      })
    },
  )
}

diskTest(
  'managers reject an image that would fill their disks, and the swarm keeps running (long)',
  async (t) => {
    using small = new SmallDisk(64)
    using other = new SmallDisk(64)
    const settings = [
      {},
      ...[small, other].map(({ path }) => ({ dataDirectory: join(path, 'node') })),
    ]
    await using swarm = new TestSwarm(3, 42, settings)
    await swarm.start()
    await swarm.form(3)
    const first = swarm.node(0)
    const output = join(swarm.directory, 'large.tar')
    await makeDemoImage({ output, tag: 'large:1', content: randomBytes(45 * 1024 ** 2) })
    await skeinOk(first, 'image', 'load', '--input', output)
    await skeinOk(
      first,
      'service',
      'create',
      '--detach',
      '--name',
      'all',
      '--mode',
      'global',
      'large:1',
    )
    const taskList = await until(
      'both nodes to report the reason',
      async () => {
        const text = await skeinOk(first, 'service', 'ps', '--no-trunc', 'all')
        return (text.match(/reserved for the swarm's log/g) ?? []).length >= 2 && text
      },
      180_000,
    )
    t.regex(taskList, /n1 +Running +Running/)
    for (const daemon of swarm.daemons) {
      t.regex(await skeinOk(daemon, 'info'), /Swarm: active/)
      await skeinOk(daemon, 'node', 'update', '--label-add', `note=${'x'.repeat(4_000)}`, 'n1')
    }
  },
)
