/** Rolls out real executables: under load, over SSH, and with nodes that are offline or too old. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { until, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { NODE_RESTART_GRACE_MS } from '../../src/control/planner/node-planner.ts'
import { LATEST_FORMAT } from '../../src/store/format.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { launchedProgram } from '../harness/launched-program.ts'
import { startLoad } from '../harness/load-process.ts'
import { describeFailure } from '../harness/load.ts'
import { earlierRelease } from '../harness/releases.ts'
import { Operator } from '../harness/rollouts.ts'
import { installFakeSsh } from '../harness/ssh.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'

const current = await testBuild('current')
const installed = () => ({ program: launchedProgram(current.path) })
const upgrade = (path: string): string => `swarm upgrade --monitor 1s --release ${path}`

function formatOf({ dataDirectory }: Daemon): number {
  const text = readFileSync(join(dataDirectory, 'swarm/membership.json'), 'utf8')
  return (JSON.parse(text) as { readonly version: number }).version
}

async function sign(operator: Operator, ...builds: readonly { path: string }[]): Promise<void> {
  await operator.expect(0, 'trust init')
  await operator.expect(0, `trust sign ${builds.map(({ path }) => `--release ${path}`).join(' ')}`)
}

const scenarios = [
  { title: 'three managers and a worker are upgraded over SSH', kind: 'relabelled', managers: 3 },
  { title: 'a release that hangs is rolled back', kind: 'hangs', managers: 1 },
] as const

for (const { title, kind, managers } of scenarios) {
  testRequiring('namespaces').serial(`${title}, and no container or request fails`, async (t) => {
    const release = await testBuild(kind)
    const size = managers + 1
    using hosts = new TestHosts('skt-R', '172.31.190', size + 1)
    await using swarm = new HostSwarm(hosts, size, Array.from({ length: size }, installed))
    await swarm.start()
    await swarm.form(managers)
    await swarm.loadImage()
    const bin = join(swarm.directory, 'bin')
    installFakeSsh(bin, swarm.node(0))
    const PATH = `${bin}:${process.env['PATH']}`
    const operator = new Operator(swarm, { SKEIN_HOST: 'ssh://manager', PATH })
    await operator.expect(0, `service create -q --name web --replicas ${size} -p 8080:80 ${IMAGE}`)
    await sign(operator, release)
    const taskIds = async () => (await swarm.tasks(swarm.node(0))).map(({ ID }) => ID).toSorted()
    const [pids, tasks] = [swarm.containerPids(), await taskIds()]
    const wrapper = TestHosts.inside(at(hosts.names, size))
    const loads = [0, size - 1].map((index) => {
      const options = { clients: 1, pauseMs: 50 }
      return startLoad({ wrapper, host: at(hosts.addresses, index), port: 8080, options })
    })
    await Promise.all(loads.map(({ started }) => started))

    // The daemon is down for longer than a node usually keeps its tasks.
    const timeout = kind === 'hangs' ? ` --trial-timeout ${NODE_RESTART_GRACE_MS + 2_000}ms` : ''
    const { code, stdout, stderr } = await operator.run(upgrade(release.path) + timeout)
    const reports = await Promise.all(loads.map((load) => load.stop()))
    t.log(stdout + stderr, `requests: ${reports.map(({ requests }) => requests).join(' + ')}`)
    t.is(code, kind === 'hangs' ? 1 : 0)
    t.regex(stdout + stderr, kind === 'hangs' ? /n2 rolled back/ : /runs on 4 of 4 nodes/)
    const { version } = kind === 'hangs' ? current : release
    t.deepEqual(new Set(Object.values(await operator.versions())), new Set([version]))
    t.deepEqual([swarm.containerPids(), await taskIds()], [pids, tasks])
    for (const { requests, failures } of reports) {
      t.true(requests > 0)
      t.deepEqual(
        failures.slice(0, 10).map((failure) => describeFailure(failure)),
        [],
      )
    }
  })
}

test.serial('an offline node is upgraded after the format has been raised', async (t) => {
  const release = await testBuild('newer-format')
  await using swarm = new TestSwarm(3, 190, [installed(), installed(), installed()])
  const [manager, absent] = [swarm.node(0), swarm.node(2)]
  await swarm.start()
  await swarm.form(1)
  const operator = new Operator(swarm)
  await absent.kill('SIGKILL')
  await sign(operator, release)
  t.regex(await operator.expect(0, upgrade(release.path)), /upgraded when they return: n3/)
  t.is(formatOf(manager), LATEST_FORMAT)
  await operator.expect(0, 'swarm upgrade --force')
  await until('the new format', async () => formatOf(manager) === LATEST_FORMAT + 1)

  await absent.start()
  await until('n3 to catch up', async () => formatOf(absent) === LATEST_FORMAT + 1, 90_000)
  t.regex(await operator.expect(0, 'swarm upgrade --watch'), /runs on 3 of 3 nodes/)
  const audit = await operator.expect(0, 'audit')
  await operator.expect(0, `${upgrade(release.path)} --dry-run`)
  await operator.expect(0, upgrade(release.path))
  t.is((await operator.expect(0, 'audit')).split('\n').length, audit.split('\n').length)
  t.regex(await operator.expect(1, upgrade(current.path)), /is older than/)
})

test.serial('the format switch waits until the last trial has ended', async (t) => {
  const release = await testBuild('newer-format')
  await using swarm = new TestSwarm(1, 190, [installed()])
  const manager = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  const operator = new Operator(swarm)
  await sign(operator, release)
  await operator.expect(0, `swarm upgrade --detach --monitor 50s --release ${release.path}`)
  const phase = 'swarm upgrade --status --format {{.Nodes}}'
  await until('the trial', async () => (await operator.run(phase)).stdout.includes('on-trial'))
  t.regex(await operator.expect(1, 'swarm upgrade --force'), /is in progress/)
  t.is(formatOf(manager), LATEST_FORMAT)

  await swarm.cutPower(manager)
  await manager.start()
  t.regex(await operator.expect(1, 'swarm upgrade --watch'), /n1 rolled back/)
  t.regex(await operator.expect(1, upgrade(release.path)), /n1 rolled back[^]*--retry/)
  await operator.expect(0, 'swarm upgrade --retry --monitor 1s')
  await until('the new format', async () => formatOf(manager) === LATEST_FORMAT + 1)
})

test.serial(
  'nodes that are left out are named, and a revoked release reaches no later node',
  async (t) => {
    const release = await testBuild('relabelled')
    await using swarm = new TestSwarm(4, 190, [installed(), {}, installed(), installed()])
    await swarm.start()
    const operator = new Operator(swarm)
    await operator.expect(0, 'swarm init')
    await swarm.join(swarm.node(1), 'worker')
    await sign(operator, release)
    const plan = await operator.expect(10, `${upgrade(release.path)} --dry-run`)
    t.regex(plan, /n1 +leader +\S+ +to be upgraded\nn2 +worker +\S+ +cannot be upgraded/)
    const output = await operator.expect(2, upgrade(release.path))
    t.regex(output, /n2 cannot be upgraded through the mesh[^]*skein machine upgrade/)

    await swarm.join(swarm.node(2), 'worker')
    await until(
      'n3 to be upgraded',
      async () => (await operator.versions())['n3'] === release.version,
    )
    await operator.expect(2, 'swarm upgrade --watch')

    await operator.expect(0, `trust revoke --release ${release.version}`)
    await swarm.join(swarm.node(3), 'worker')
    t.regex(await operator.expect(1, 'swarm upgrade --watch'), /has stopped: .*revoked/)
    t.regex(await operator.expect(1, 'swarm upgrade --retry'), /revoked/)
    t.regex(await operator.expect(0, 'swarm upgrade --cancel'), /is cancelled/)
    t.notRegex((await operator.run('status')).stdout, /upgrade to/)
    t.is((await operator.versions())['n4'], current.version)
  },
)

const oldRelease = earlierRelease('0.2.0')

testUnless('need' in oldRelease ? oldRelease : undefined).serial(
  'release 0.2.0 is named, before and after --force',
  async (t) => {
    if ('need' in oldRelease) return
    const release = await testBuild('relabelled')
    await using swarm = new TestSwarm(2, 190, [{ program: oldRelease }, { program: oldRelease }])
    await swarm.start()
    await swarm.form(1)
    const operator = new Operator(swarm)
    t.regex(await operator.expect(1, upgrade(release.path)), /too old.*skein machine upgrade/)
    await swarm.node(0).restart(launchedProgram(current.path))
    const message = /n2 \(runs Skein 0\.2\.0\).*skein machine upgrade/
    await until('n2 to be named', async () =>
      message.test(await operator.expect(1, upgrade(release.path))),
    )
    await until('a leader', async () => (await operator.run('swarm upgrade --force')).code === 0)
    await sign(operator, release)
    t.regex(await operator.expect(2, upgrade(release.path)), /n2 cannot be upgraded.*0\.2\.0/)
  },
)
