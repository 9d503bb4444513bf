/** Checks that a daemon restart is invisible to containers and their clients. */
import { spawn } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { defined } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { resolve } from '../harness/task-dns.ts'
import { pids } from '../harness/web.ts'
import { untilSpread } from '../ipvs-daemons/cluster-case.ts'
import { Stream } from '../ipvs-daemons/requests.ts'
import { HOSTS, PORT, TestCluster } from '../ipvs-daemons/test-cluster.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

const PREFIX = 'skt-a'
const NETWORK = '172.31.85'
const CONTAINER_COUNT = 60
const LOOKUP_INTERVAL_MS = 50
/** Flags that make containers stop immediately. */
const FAST_STOP_FLAGS = ['--no-healthcheck', '--stop-signal', 'KILL']

/** Repeats a DNS lookup until it is stopped, counting attempts and failures. */
class LookupLoop {
  readonly #done: Promise<void>
  #isStopped = false
  attempts = 0
  failed = 0

  constructor(lookup: () => boolean) {
    this.#done = this.#run(lookup)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#done
  }

  async #run(lookup: () => boolean): Promise<void> {
    while (!this.#isStopped) {
      this.attempts += 1
      if (!lookup()) this.failed += 1
      await sleep(LOOKUP_INTERVAL_MS)
    }
  }
}

kernelTest('DNS and the API socket stay available while the daemon is down', async (t) => {
  using hosts = new TestHosts(PREFIX, NETWORK, 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  await swarm.tolerateSlowStarts()
  const first = swarm.node(0)
  await skeinOk(first, 'network', 'create', 'front')
  const create = ['service', 'create', '--detach', ...FAST_STOP_FLAGS, '--network', 'front']
  await skeinOk(first, ...create, '--name', 'web', IMAGE)
  const before = await swarm.untilRunning(first, 1)
  const web = defined(before[0], 'a task')
  const { ino: inode } = statSync(first.socket)
  const countAddresses = () =>
    ['web', 'tasks.web', 'web.front'].map((name) => resolve(web, name).length)
  await until('the service names to resolve', () =>
    Promise.resolve(countAddresses().every((count) => count === 1)),
  )
  const [host = ''] = hosts.names
  const [enter, ...args] = [...TestHosts.inside(host), 'stdbuf', '-oL', 'nft', 'monitor']
  const monitor = spawn(enter, args, { env: { PATH: SYSTEM_PATH } })
  const changes = text(monitor.stdout)
  t.teardown(() => void monitor.kill())
  const lookups = new LookupLoop(() => resolve(web, 'web').length === 1)
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    await first.kill(signal)
    t.deepEqual(countAddresses(), [1, 1, 1], signal)
    t.deepEqual(resolve(web, 'nobody'), [])
    const earlyRequest = skeinOk(first, 'node', 'ls', '--quiet')
    await first.start()
    t.is(await earlyRequest, web.NodeID, 'an early request must wait for the daemon')
    t.is(
      statSync(first.socket).ino,
      inode,
      'containers that mount the socket must reach the new daemon',
    )
  }
  await lookups.stop()
  monitor.kill()
  t.notRegex(await changes, /^delete element/m, 'the task must stay in the nftables sets')
  await first.kill()
  const rejected = await skein(first, 'node', 'ls')
  t.regex(rejected.stderr, /the Skein daemon on this node is not running/)
  await first.start()
  t.log(`${lookups.attempts} lookups, ${lookups.failed} failed`)
  t.true(lookups.attempts > 10)
  t.is(lookups.failed, 0)
  t.deepEqual(pids(await swarm.untilRunning(first, 1)), pids(before))
})

kernelTest(
  'streaming responses through published ports survive daemon restarts (long)',
  async (t) => {
    const cluster = await TestCluster.start()
    using _hosts = cluster.hosts
    await using swarm = cluster.swarm
    await swarm.tolerateSlowStarts()
    const first = swarm.node(0)
    await skeinOk(first, 'network', 'create', 'front')
    await cluster.createService('web', { network: 'front', replicas: HOSTS, port: PORT })
    await swarm.untilRunning(first, HOSTS)
    await untilSpread(cluster, HOSTS)
    // Each host routes to every replica, including its own.
    const streams = Array.from({ length: HOSTS * HOSTS }, (_, index) => {
      return new Stream(cluster.client, cluster.published(index % HOSTS, 'ticks'))
    })
    const untilProgress = (): Promise<unknown> => {
      const before = streams.map(({ lines }) => lines)
      return until('all streams to make progress', () => {
        return Promise.resolve(
          streams.every(({ lines }, index) => lines > (before[index] ?? 0) + 4),
        )
      })
    }
    await untilProgress()
    await Promise.all([swarm.node(1).kill('SIGTERM'), swarm.node(2).kill('SIGKILL')])
    await Promise.all([swarm.node(1).start(), swarm.node(2).start()])
    await swarm.untilReady(first, HOSTS)
    await untilProgress()
    t.true(streams.every(({ isOpen }) => isOpen))
    for (const stream of streams) stream.close()
  },
)

/** Restarts a daemon and returns the milliseconds until it reports this many running containers. */
async function measureRestartMs(daemon: Daemon, containers: number): Promise<number> {
  await daemon.kill('SIGTERM')
  const startedMs = performance.now()
  await daemon.start()
  await until(`${containers} containers to be adopted`, async () => {
    const info = (await api(daemon.socket, 'GET', '/info')) as InfoJson
    return info.Swarm.LocalNodeState === 'active' && info.ContainersRunning === containers
  })
  return Math.round(performance.now() - startedMs)
}

/** Returns the resident memory of a daemon's keeper. */
function readKeeperRssKilobytes({ dataDirectory }: Daemon): number {
  const socket = join(dataDirectory, 'keeper.sock')
  const pid = readdirSync('/proc').find((name) => {
    const path = `/proc/${name}/cmdline`
    return /^\d+$/.test(name) && existsSync(path) && readFileSync(path, 'utf8').includes(socket)
  })
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(/^VmRSS:\s+(\d+)/m.exec(status)?.[1])
}

interface InfoJson {
  readonly ContainersRunning: number
  readonly Swarm: { readonly LocalNodeState: string }
}

kernelTest(`a restarted daemon adopts ${CONTAINER_COUNT} running containers (long)`, async (t) => {
  using hosts = new TestHosts(PREFIX, NETWORK, 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  await swarm.tolerateSlowStarts()
  const first = swarm.node(0)
  const emptyMs = await measureRestartMs(first, 0)
  const create = [
    'service',
    'create',
    '--detach',
    '--replicas',
    String(CONTAINER_COUNT),
    '--name',
    'many',
  ]
  await skeinOk(first, ...create, ...FAST_STOP_FLAGS, '--entrypoint', 'sleep', IMAGE, '1000000')
  const before = pids(await swarm.untilRunning(first, CONTAINER_COUNT, 200_000))
  const loadedMs = await measureRestartMs(first, CONTAINER_COUNT)
  t.log(`startup takes ${emptyMs} ms without containers and ${loadedMs} ms with ${CONTAINER_COUNT}`)
  t.log(`the keeper uses ${readKeeperRssKilobytes(first)} kB`)
  t.deepEqual(pids(await swarm.untilRunning(first, CONTAINER_COUNT)), before)
  await skeinOk(first, 'service', 'rm', 'many')
  await until(
    'all containers to be removed',
    async () => (await swarm.tasks(first)).length === 0,
    100_000,
  )
})
