/**
 * Upgrades running swarms from earlier releases. The 0.1.0 swarm has services that barely fit in a
 * log entry. Release 0.1.0 accepted such services and then stopped scheduling tasks.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { testUnless } from '../../src/base/testing/needs.ts'
import { LATEST_FORMAT, releaseOf } from '../../src/store/format.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const oldRelease = earlierRelease('0.1.0')
const upgradeTest = testUnless('need' in oldRelease ? oldRelease : undefined).serial

/** 900 KB of environment variables, each within the kernel's length limit. */
const Env = Array.from({ length: 10 }, (_, index) => `V${index}=${'x'.repeat(90_000)}`)
/** This service and one of its tasks do not fit together in one log entry. */
const LARGE = { Name: 'large', TaskTemplate: { ContainerSpec: { Image: IMAGE, Env } } }

/**
 * This service only just fits in a log entry, and no longer fits once the leader adds its address.
 */
const HUGE = {
  Name: 'huge',
  Labels: { note: 'x'.repeat(1_571_900) },
  TaskTemplate: { ContainerSpec: { Image: IMAGE } },
}

const PASSWORD = 'correct-horse-battery-staple'

const NOT_UPGRADED = `not every node runs Skein ${releaseOf(LATEST_FORMAT)} or later`

/**
 * A slow machine takes more than 10 s to start a daemon, and no node may be marked down in that
 * time.
 */
const SLOW_HEARTBEAT = { Dispatcher: { HeartbeatPeriod: 30_000_000_000 } }

/** Reads the format version of a node's data. */
function readFormat(daemon: Daemon): number {
  const path = join(daemon.dataDirectory, 'swarm/membership.json')
  return (JSON.parse(readFileSync(path, 'utf8')) as { readonly version: number }).version
}

upgradeTest('a 0.1.0 swarm is upgraded node by node (long)', async (t) => {
  if ('need' in oldRelease) return
  const old = { program: oldRelease }
  await using swarm = new TestSwarm(4, 91, [old, old, {}, old])
  const [first, second, third, joining] = [0, 1, 2, 3].map((index) => swarm.node(index)) as [
    Daemon,
    Daemon,
    Daemon,
    Daemon,
  ]
  const members = [first, second, third]
  await Promise.all(members.map((daemon) => daemon.start()))
  await api(first.socket, 'POST', '/swarm/init', { Spec: SLOW_HEARTBEAT })
  for (const daemon of [second, third]) await swarm.join(daemon, 'manager')
  await swarm.untilReady(first, 3)
  await swarm.loadImage()

  const create = ['service', 'create', '--detach', '--name']
  await skeinOk(third, ...create, 'web', '--mode', 'global', '--env', `A=${PASSWORD}`, IMAGE)
  const before = await swarm.untilRunning(first, 3)
  t.is(new Set(before.map((task) => task.NodeID)).size, 3)
  const premature = await skein(third, 'swarm', 'upgrade')
  t.regex(premature.stderr, new RegExp(`${NOT_UPGRADED}: n1 \\(runs Skein 0\\.1\\.0\\), n2`))
  const forced = await skein(third, 'swarm', 'upgrade', '--force')
  t.regex(forced.stderr, /runs an older release; upgrade that node first|a majority is required/)

  for (const spec of [LARGE, HUGE]) await api(first.socket, 'POST', '/services/create', spec)
  await skeinOk(first, ...create, 'small', IMAGE)

  for (const daemon of members.slice(0, 2)) {
    t.is(readFormat(third), 1)
    await daemon.upgrade()
    await swarm.untilReady(third, 3)
  }
  await until('all nodes to have the new format', async () => {
    return Promise.resolve(members.every((daemon) => readFormat(daemon) === LATEST_FORMAT))
  })
  const after = (await swarm.untilRunning(third, 5)).map((task) => task.ID)
  for (const { ID } of before) t.true(after.includes(ID), 'existing tasks must keep running')

  // Data that the old release wrote in plaintext must be encrypted and purged from every log.
  await until('the plaintext to be purged', async () => {
    await Promise.resolve()
    return members.every(({ dataDirectory }) => {
      return findFilesContaining(PASSWORD, join(dataDirectory, 'swarm')).length === 0
    })
  })
  t.true((await skeinOk(second, 'service', 'inspect', 'web')).includes(PASSWORD))
  const doctor = await skein(first, 'doctor', '--data-dir', first.dataDirectory)
  t.regex(doctor.stdout, /service environment variables are encrypted on this disk/)

  const updated = await skein(second, 'service', 'update', '--detach', '--image', IMAGE, 'small')
  t.deepEqual(
    [updated.code, updated.stderr],
    [0, ''],
    "a manager's image names must be trusted after the upgrade",
  )
  const services = await skeinOk(first, 'service', 'ls')
  t.regex(services, /huge +replicated +0\/1[^]*large +replicated +1\/1[^]*small +replicated +1\/1/)
  t.regex(await skeinOk(first, 'service', 'ps', '--no-trunc', 'huge'), /too large to be stored/)
  await skeinOk(first, 'service', 'rm', 'huge', 'large')
  await swarm.untilRunning(second, 4)

  await joining.start()
  const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
  const rejected = await skein(
    joining,
    'swarm',
    'join',
    '--token',
    token,
    first.options.listenAddress,
  )
  t.regex(
    rejected.stderr,
    new RegExp(`this swarm needs Skein ${releaseOf(LATEST_FORMAT)} or later, and n4 runs 0.1.0`),
  )
  await joining.upgrade()
  await swarm.join(joining, 'worker')
  await swarm.untilRunning(first, 5)

  // Downgrade one node. It must not vote on a log that it cannot read.
  const pids = swarm.containerPids([second])
  await second.restart(oldRelease)
  t.regex(await skeinOk(second, 'info'), /Swarm: error/)
  t.deepEqual(swarm.containerPids([second]), pids, 'its containers must keep running')
  await second.upgrade()
  await until('the node to be active again', async () =>
    (await skeinOk(second, 'info')).includes('Swarm: active'),
  )
})

upgradeTest(
  'a forced upgrade excludes an offline node until that node is upgraded (long)',
  async (t) => {
    if ('need' in oldRelease) return
    await using swarm = new TestSwarm(2, 92, [{ program: oldRelease }, { program: oldRelease }])
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    await skeinOk(
      first,
      'service',
      'create',
      '--detach',
      '--name',
      'web',
      '--mode',
      'global',
      IMAGE,
    )
    await swarm.untilRunning(first, 2)
    const pids = swarm.containerPids([second])

    await second.kill()
    await first.upgrade()
    const rejected = await skein(first, 'swarm', 'upgrade')
    t.regex(rejected.stderr, new RegExp(`${NOT_UPGRADED}: n2 \\(is offline\\)`))
    const forced = await skeinOk(first, 'swarm', 'upgrade', '--force')
    t.regex(forced, /These nodes are excluded until they are upgraded: n2 \(is offline\)/)

    await second.start()
    await until('the old node to be marked down as outdated', async () => {
      const text = await skeinOk(first, 'node', 'inspect', 'n2')
      return text.includes('runs an older release') && text.includes('"down"')
    })
    t.deepEqual(swarm.containerPids([second]), pids, 'its container must keep running')
    await second.upgrade()
    await swarm.untilReady(first, 2)
    await swarm.untilRunning(first, 2)
  },
)

for (const { release, format, tag } of [
  { release: '0.2.0', format: 2, tag: ' (long)' },
  { release: '0.3.0', format: 3, tag: ' (long)' },
  { release: '0.4.0', format: 4, tag: '' },
] as const) {
  const previous = earlierRelease(release)

  testUnless('need' in previous ? previous : undefined).serial(
    `a swarm of release ${release} is upgraded with its tasks, secrets and volumes${tag}`,
    async (t) => {
      if ('need' in previous) return
      const old = { program: { ...previous, flags: ['--isolation', 'copy'] } }
      await using swarm = new TestSwarm(2, 90, [old, old])
      const [leader, follower] = [swarm.node(0), swarm.node(1)]
      await swarm.start()
      await swarm.form(2)
      await swarm.tolerateSlowStarts()
      await swarm.loadImage()
      await api(leader.socket, 'POST', '/secrets/create', { Name: 'key', Data: btoa('opened') })
      const options = ['--mode', 'global', '--env', `A=${PASSWORD}`, '--secret', 'key']
      await skeinOk(leader, 'service', 'create', '--detach', '--name', 'web', ...options, IMAGE)
      await skeinOk(leader, 'volume', 'create', '--label', 'made-by=old', 'data')
      await swarm.untilRunning(leader, 2)
      const pids = swarm.containerPids()

      await follower.upgrade()
      await swarm.leader()
      // The leader may have stayed in office, while the follower has yet to connect to it.
      const early = await until('the follower to be connected', async () => {
        const { stderr } = await skein(follower, 'swarm', 'upgrade')
        return !stderr.includes('n1 (is offline)') && stderr
      })
      t.regex(early, new RegExp(`n1 \\(runs Skein ${release}\\)`))
      // This succeeds, because the swarm already has the newest format that the old manager knows.
      await skeinOk(leader, 'swarm', 'upgrade')
      await skeinOk(leader, 'service', 'update', '--detach', '--label-add', 'mixed=yes', 'web')
      t.deepEqual([readFormat(leader), readFormat(follower)], [format, format])

      await leader.upgrade()
      await until('both nodes to have the newest format', () =>
        Promise.resolve(swarm.daemons.every((daemon) => readFormat(daemon) === LATEST_FORMAT)),
      )
      await swarm.leader()
      t.deepEqual(swarm.containerPids(), pids)
      t.regex(await skeinOk(follower, 'service', 'inspect', 'web'), /"mixed": "yes"[^]*A=correct/)
      t.regex(await skeinOk(leader, 'volume', 'inspect', 'data'), /"made-by": "old"/)
      const [task] = await swarm.untilRunning(leader, 2)
      t.is(await skeinOk(leader, 'exec', task?.ID ?? '', 'cat', '/run/secrets/key'), 'opened')
    },
  )
}

/**
 * The data directory of a single manager with the network `back` and the service `web`, created by
 * commit 3e7b31b.
 */
const DATA = join(import.meta.dirname, '../testdata/data-0.1.0.tar.gz')

test.serial('a 0.1.0 data directory opens with all its contents', async (t) => {
  // The data contains the node's address, so the subnet must match.
  await using swarm = new TestSwarm(1, 92)
  const node = swarm.node(0)
  mkdirSync(node.dataDirectory)
  execFileSync('tar', ['-xzf', DATA, '-C', node.dataDirectory])
  await node.start()
  await until('the node to become the leader', async () => {
    return /a5ub66uzbtiis1g89t78k8bro \*.* Leader /.test(await skeinOk(node, 'node', 'ls'))
  })
  await until('the new format', () => Promise.resolve(readFormat(node) === LATEST_FORMAT))
  t.regex(await skeinOk(node, 'service', 'ls'), /web +replicated +0\/0 +web:1 +\*:8092->80\/tcp/)
  t.regex(await skeinOk(node, 'service', 'inspect', 'web'), /"made-by": "0\.1\.0"/)
  t.regex(await skeinOk(node, 'network', 'ls'), /back +overlay/)
  await skeinOk(node, 'service', 'update', '--detach', '--label-add', 'seen-by=0.2.0', 'web')
  await node.restart()
  await until('the change to survive the restart', async () => {
    return (await skeinOk(node, 'service', 'inspect', 'web')).includes('seen-by')
  })
})
