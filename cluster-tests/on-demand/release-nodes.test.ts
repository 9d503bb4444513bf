/** Tests the transfer, the trial and a late return, with real executables. */
import { once } from 'node:events'
import { readdirSync, statSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import test, { type ExecutionContext } from 'ava'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { readJsonFile } from '../../src/base/json-file.ts'
import { LATEST_FORMAT } from '../../src/store/format.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { launchedProgram } from '../harness/launched-program.ts'
import { Operator } from '../harness/rollouts.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { carryingBuild, testBuild, type TestBuild } from '../harness/test-builds.ts'

const current = await testBuild('current')
const installed = (path = current.path) => ({ program: launchedProgram(path) })

async function untilVersion({ socket }: Daemon, version: string): Promise<void> {
  const isRunning = async (): Promise<boolean> => {
    const { Components } = (await api(socket, 'GET', '/version')) as {
      readonly Components: readonly { Name: string; Version: string }[]
    }
    return Components.some(({ Name, Version }) => Name === 'skein' && Version === version)
  }
  await until(`version ${version}`, isRunning, 90_000)
}

async function formatOf({ dataDirectory }: Daemon): Promise<number> {
  const record = await readJsonFile(join(dataDirectory, 'swarm/membership.json'))
  return (record as { readonly version: number }).version
}

/** Forwards a Unix socket, and counts the bytes in both directions. */
async function countingProxy(path: string, target: string) {
  const clients: Socket[] = []
  const server = createServer((client) => {
    clients.push(client)
    void Promise.allSettled([pipeline(client, connect(target), client)])
  })
  await once(server.listen(path), 'listening')
  return {
    bytes: () => clients.reduce((sum, client) => sum + client.bytesRead + client.bytesWritten, 0),
    [Symbol.dispose]: () => void server.close(),
  }
}

/** Upgrades two nodes to a newer build with programs. Returns each transfer's share of its size. */
async function upgradeCosts(t: ExecutionContext, { path }: TestBuild): Promise<number[]> {
  const release = await carryingBuild('newer')
  using hosts = new TestHosts('skt-N', '172.31.188', 2)
  await using swarm = new HostSwarm(hosts, 2, [installed(path), installed(path)])
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  const socket = join(swarm.directory, 'proxy.sock')
  using proxy = await countingProxy(socket, manager.socket)
  const operator = new Operator(swarm)
  await operator.expect(0, 'trust init')
  await operator.expect(0, `trust sign --release ${release.path}`)

  const wireBytes = (): number => hosts.bytes(1, 'rx') + hosts.bytes(1, 'tx')
  const before = wireBytes()
  const remote = new Operator(swarm, { SKEIN_HOST: `unix://${socket}` })
  await remote.expect(0, `swarm upgrade --detach --monitor 1s --release ${release.path}`)
  const uploaded = proxy.bytes()
  await operator.expect(0, 'swarm upgrade --watch')
  const { size } = statSync(release.path)
  const costs = { 'CLI to manager': uploaded, 'manager to worker': wireBytes() - before }
  for (const [name, bytes] of Object.entries(costs)) {
    t.log(`${name}: ${bytes} of ${size} bytes (${((100 * bytes) / size).toFixed(2)} %)`)
  }
  const files = join(worker.dataDirectory, 'executables/files')
  await until('the staged copy to be deleted', async () => readdirSync(files).length === 0)
  return Object.values(costs).map((bytes) => bytes / size)
}

testRequiring('namespaces').serial('a rebuild costs a fraction of its size', async (t) => {
  for (const share of await upgradeCosts(t, await carryingBuild('current'))) t.true(share < 1 / 20)
})

testRequiring('namespaces').serial(
  'a rebuild that adds the programs costs only those',
  async (t) => {
    for (const share of await upgradeCosts(t, current)) t.true(share < 1 / 3)
  },
)

testRequiring('namespaces').serial('a node that is cut off on trial rolls back', async (t) => {
  const release = await testBuild('relabelled')
  using hosts = new TestHosts('skt-N', '172.31.188', 2)
  await using swarm = new HostSwarm(hosts, 2, [installed(), installed()])
  const worker = swarm.node(1)
  await swarm.start()
  await swarm.form(1)
  const operator = new Operator(swarm)
  await operator.expect(0, 'trust init')
  await operator.expect(0, `trust sign --release ${release.path}`)
  const options = '--detach --trial-timeout 25s --monitor 10s'
  await operator.expect(0, `swarm upgrade ${options} --release ${release.path}`)
  await until('the switch', async () => worker.log().includes('to try a new release'), 90_000)
  hosts.setLink(1, 'down')
  await untilVersion(worker, release.version)
  await untilVersion(worker, current.version)
  hosts.setLink(1, 'up')
  await until('the reason', async () =>
    /could not reach any other node/.test((await operator.run('swarm upgrade --status')).stdout),
  )

  await operator.expect(0, 'swarm upgrade --cancel')
  await operator.expect(0, 'swarm update --autolock')
  const plan = await operator.run(`swarm upgrade --dry-run --release ${release.path}`)
  t.regex(plan.stdout + plan.stderr, /would be locked after a restart/)
})

test.serial('a late node copes with a new format, root and leader, and a power cut', async (t) => {
  const release = await testBuild('newer-format')
  await using swarm = new TestSwarm(3, 188, [installed(), installed(), installed(release.path)])
  const [first, late, successor] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  await swarm.start()
  const before = new Operator(swarm)
  await before.expect(0, 'swarm init')
  await before.expect(0, 'trust init')
  await swarm.join(late, 'worker')
  await late.kill('SIGTERM')

  const rootKeys = join(swarm.directory, 'trust/root-keys')
  const rootKey = join(rootKeys, at(readdirSync(rootKeys), 0))
  await before.expect(0, `trust rotate --new-signer --new-root-keys 1 --root-key ${rootKey}`)
  await before.expect(0, `trust sign --release ${release.path}`)
  await first.restart(launchedProgram(release.path))
  await until('the new format', async () => (await before.run('swarm upgrade --force')).code === 0)

  // The node meets the new format, and is restarted in that state.
  await late.start()
  await until('n2 to be behind', async () =>
    /runs an older release/.test(await skeinOk(first, 'node', 'inspect', 'n2')),
  )
  await late.restart()
  await swarm.join(successor, 'manager')
  const operator = new Operator(swarm, { SKEIN_HOST: `unix://${successor.socket}` })
  await until('the demotion', async () => (await operator.run('node demote n1')).code === 0)
  await until('n1 to leave', async () => (await before.run('swarm leave')).code === 0)
  await first.kill('SIGTERM')
  await until('the removal', async () => (await operator.run('node rm --force n1')).code === 0)

  await operator.expect(0, `swarm upgrade --detach --monitor 50s --release ${release.path}`)
  await untilVersion(late, release.version)
  await until('a leader', async () => /"isTestBuild"[^]*"leader":"\w/.test(late.log()), 60_000)
  // The leader has sent entries of the new format by the time that a command has run.
  await operator.run('swarm upgrade --status')
  await swarm.cutPower(late)
  await late.start()
  t.is(await formatOf(late), LATEST_FORMAT)
  t.is(await skeinOk(late, 'info', '--format', '{{.Swarm.LocalNodeState}}'), 'active')
  await until(
    'the rollback',
    async () => /rolled back/.test((await operator.run('swarm upgrade --status')).stdout),
    60_000,
  )

  await operator.expect(0, 'swarm upgrade --retry --monitor 1s')
  await until('n2 to catch up', async () => (await formatOf(late)) === LATEST_FORMAT + 1, 90_000)
})
