/** Checks the problems that real daemons report, and `skein status` with an older daemon. */
import { mkdirSync, rmSync, statfsSync, truncateSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { Problem } from '../../src/api/problems/problem.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { SITE_LABEL } from '../../src/store/specs/node-labels.ts'
import { earlierRelease } from '../harness/releases.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { BALLAST_FILE } from '../../src/host/ballast.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox').serial
const MIB = 1024 ** 2

async function problemsOf(daemon: Daemon, subject: string): Promise<Problem[]> {
  const report = JSON.parse(await skeinOk(daemon, 'status', '--json')) as StatusReport
  return report.Problems.filter(({ Subject }) => Subject === subject)
}

async function kindsOf(daemon: Daemon, subject: string): Promise<string> {
  return (await problemsOf(daemon, subject)).map(({ Kind }) => Kind).join()
}

async function untilKinds(daemon: Daemon, subject: string, kinds: string): Promise<void> {
  const isReported = async (): Promise<boolean> => (await kindsOf(daemon, subject)) === kinds
  await until(`the problems of ${subject} to be "${kinds}"`, isReported, 60_000)
}

async function create(daemon: Daemon, name: string, flags: string, script: string): Promise<void> {
  const args = ['--detach', '--name', name, ...flags.split(' '), IMAGE, 'sh', '-c', script]
  await skeinOk(daemon, 'service', 'create', ...args)
}

containerTest('a crash loop, a failed job and a rolled-back update are reported', async (t) => {
  await using swarm = new TestSwarm(1, 58)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const node = swarm.node(0)
  const healthy = '--health-cmd true --health-interval 200ms --stop-grace-period 0s'
  await create(node, 'loop', `${healthy} --restart-delay 500ms`, 'sleep 2; exit 3')
  await create(node, 'import', '--mode replicated-job --restart-condition none', 'exit 2')
  const rollback = '--update-failure-action rollback --update-monitor 1m --rollback-monitor 1s'
  await create(node, 'web', `${healthy} ${rollback}`, 'test -z "$BAD" && exec sleep 1000')

  await untilKinds(node, 'import', 'job-failed')
  t.like(await problemsOf(node, 'import'), [{ Reason: 'task: non-zero exit (2)' }])

  await untilKinds(node, 'loop', 'crash-loop')
  const [states, kinds] = [new Set<string>(), new Set<string>()]
  await until('the loop to be seen with its task both up and down', async () => {
    const [problem] = await problemsOf(node, 'loop')
    kinds.add(problem?.Kind ?? 'none')
    return states.add(problem?.State ?? '').size >= 2
  })
  t.deepEqual([...kinds], ['crash-loop'])

  await untilKinds(node, 'web', '')
  await skeinOk(node, 'service', 'update', '--detach', '--env-add', 'BAD=1', 'web')
  await untilKinds(node, 'web', 'rollout-failed')
  await skeinOk(node, 'service', 'rm', 'loop', 'import')
  t.is((await skein(node, 'status', '--check')).code, 1)
  await skeinOk(node, 'service', 'update', '--detach', 'web')
  await untilKinds(node, 'web', '')
  t.is((await skein(node, 'status', '--check')).code, 0)
})

containerTest("a worker's disk fills up, which leaves an image on only one node", async (t) => {
  // A disk of this size is nearly full below 16 MiB, and recovers at 24 MiB.
  using disk = new SmallDisk(64)
  await using swarm = new TestSwarm(2, 59, [{}, { dataDirectory: join(disk.path, 'n2') }])
  await swarm.start()
  await swarm.form(1)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const filler = join(disk.path, 'filler')
  let changes = 0
  // A node checks its disk when its record changes, which saves waiting for the next poll.
  const changeRecord = (label = String((changes += 1))): Promise<string> =>
    skeinOk(manager, 'node', 'update', '--label-add', `change=${label}`, 'n2')
  await swarm.loadImage()
  await create(manager, 'web', '--replicas 0', 'true')
  await until('the worker to get a copy of the image', async () => {
    t.is(await kindsOf(manager, IMAGE), '')
    return (await skeinOk(worker, 'image', 'ls', '--quiet')) !== ''
  })
  t.is(await kindsOf(manager, 'n2'), '')

  const { bavail, bsize } = statfsSync(disk.path)
  const fillerBytes = bavail * bsize - 12 * MIB
  writeFileSync(filler, Buffer.alloc(fillerBytes, 1))
  await changeRecord()
  await untilKinds(manager, 'n2', 'disk-nearly-full')
  t.is((await skein(worker, 'status', '--check')).code, 1)

  truncateSync(filler, fillerBytes - 8 * MIB)
  await changeRecord()
  t.is(await kindsOf(worker, 'n2'), 'disk-nearly-full')
  t.is(await kindsOf(manager, 'n2'), 'disk-nearly-full')

  rmSync(filler)
  await changeRecord()
  await untilKinds(manager, 'n2', '')

  rmSync(join(worker.dataDirectory, BALLAST_FILE))
  disk.fill()
  await until('the worker to run out of space for its log', async () => {
    await changeRecord(`${(changes += 1)}${'x'.repeat(100_000)}`)
    return (await kindsOf(worker, 'n2')) === 'node-error,disk-nearly-full'
  })
  await untilKinds(manager, 'n2', 'node-down,disk-nearly-full')
  t.regex(await skeinOk(manager, 'status'), /n2 down: .*the disk is full.*\n {2}→ free disk space/)
  t.is(await kindsOf(manager, IMAGE), 'last-image-copy')
  disk.free()
})

containerTest(
  'a worker that cannot save its membership is reported until it can (long)',
  async (t) => {
    await using swarm = new TestSwarm(2, 59)
    await swarm.start()
    await swarm.form(1)
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const path = join(worker.dataDirectory, 'swarm', 'membership.json')
    const setSite = (site: string): Promise<string> =>
      skeinOk(manager, 'node', 'update', '--label-add', `${SITE_LABEL}=${site}`, 'n1')
    await setSite('north')
    await until('the worker to save the site', async () =>
      (await readFile(path, 'utf8')).includes('north'),
    )
    rmSync(path)
    mkdirSync(path)
    await setSite('south')
    await untilKinds(manager, 'n2', 'loop-failing')
    for (const node of [manager, worker])
      t.regex(await skeinOk(node, 'status'), /the membership file keeps failing: .*EISDIR/)

    rmSync(path, { recursive: true })
    await untilKinds(manager, 'n2', '')
    t.regex(await readFile(path, 'utf8'), /south/)
  },
)

const previous = earlierRelease('0.2.0')

testUnless('need' in previous ? previous : undefined).serial(
  'status reports the problems of a daemon of release 0.2.0 (long)',
  async (t) => {
    if ('need' in previous) return
    const program = { ...previous, flags: ['--isolation', 'copy'] }
    await using swarm = new TestSwarm(1, 60, [{ program }])
    await swarm.start()
    const node = swarm.node(0)
    t.is(await kindsOf(node, 'n1'), 'node-error')
    await swarm.form(1)
    await swarm.loadImage()
    t.like(await skein(node, 'status', '--check'), { code: 0, stderr: '' })
    await create(node, 'loop', '--restart-delay 500ms', 'exit 3')
    await untilKinds(node, 'loop', 'crash-loop')
    t.regex(await skeinOk(node, 'status'), /0\/1 converged\n\nloop \d\/1: keeps restarting; /)
  },
)
