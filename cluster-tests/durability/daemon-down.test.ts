/** What containers, and those who use them, notice of a daemon that is restarted: nothing. */
import { spawn } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { defined } from '../../src/base/assert.ts'
import { needing } from '../../src/base/testing/needs.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { resolve } from '../harness/task-dns.ts'
import { pids } from '../harness/web.ts'
import { untilSpread } from '../ipvs-daemons/in-world.ts'
import { Stream } from '../ipvs-daemons/requests.ts'
import { HOSTS, PORT, World } from '../ipvs-daemons/world.ts'

const kernelTest = needing('namespaces', 'nftables').serial

const PREFIX = 'skt-a'
const NETWORK = '172.31.85'
const MANY = 60
const ASK_PAUSE_MS = 50
/** Containers that end as soon as they are told. */
const QUICK = ['--no-healthcheck', '--stop-signal', 'KILL']

/** Asks for a name from a task, again and again; how often, and how often in vain. */
class Asking {
  readonly #done: Promise<void>
  #isOver = false
  asked = 0
  failed = 0

  constructor(ask: () => boolean) {
    this.#done = this.#run(ask)
  }

  async stop(): Promise<void> {
    this.#isOver = true
    await this.#done
  }

  async #run(ask: () => boolean): Promise<void> {
    while (!this.#isOver) {
      this.asked += 1
      if (!ask()) this.failed += 1
      await sleep(ASK_PAUSE_MS)
    }
  }
}

kernelTest('while a daemon is away names are answered, and its socket stays', async (t) => {
  using hosts = new TestHosts(PREFIX, NETWORK, 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  await swarm.tolerateSlowStarts()
  const first = swarm.node(0)
  await skeinOk(first, 'network', 'create', 'front')
  const create = ['service', 'create', '--detach', ...QUICK, '--network', 'front']
  await skeinOk(first, ...create, '--name', 'web', IMAGE)
  const before = await swarm.untilRunning(first, 1)
  const web = defined(before[0], 'a task')
  const { ino: inode } = statSync(first.socket)
  const known = () => ['web', 'tasks.web', 'web.front'].map((name) => resolve(web, name).length)
  await until('its name', () => Promise.resolve(known().every((count) => count === 1)))
  const [host = ''] = hosts.names
  const [enter, ...words] = [...TestHosts.inside(host), 'stdbuf', '-oL', 'nft', 'monitor']
  const monitor = spawn(enter, words, { env: { PATH: SYSTEM_PATH } })
  const changes = text(monitor.stdout)
  t.teardown(() => void monitor.kill())
  const asking = new Asking(() => resolve(web, 'web').length === 1)
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    await first.kill(signal)
    t.deepEqual(known(), [1, 1, 1], signal)
    t.deepEqual(resolve(web, 'nobody'), [])
    const early = skeinOk(first, 'node', 'ls', '--quiet')
    await first.start()
    t.is(await early, web.NodeID, 'who asks early waits for the daemon')
    t.is(statSync(first.socket).ino, inode, 'containers that mounted it reach the new daemon')
  }
  await asking.stop()
  monitor.kill()
  t.notRegex(await changes, /^delete element/m, 'the kernel never forgets the task')
  await first.kill()
  const refused = await skein(first, 'node', 'ls')
  t.regex(refused.stderr, /the Skein daemon on this node is not running/)
  await first.start()
  t.log(`${asking.asked} look-ups, ${asking.failed} failed`)
  t.true(asking.asked > 10)
  t.is(asking.failed, 0)
  t.deepEqual(pids(await swarm.untilRunning(first, 1)), pids(before))
})

kernelTest(
  'answers that flow through published ports flow on while daemons restart (long)',
  async (t) => {
    const world = await World.start()
    using _hosts = world.hosts
    await using swarm = world.swarm
    await swarm.tolerateSlowStarts()
    const first = swarm.node(0)
    await skeinOk(first, 'network', 'create', 'front')
    await world.createService('web', { network: 'front', replicas: HOSTS, port: PORT })
    await swarm.untilRunning(first, HOSTS)
    await untilSpread(world, HOSTS)
    // Each host leads to every replica, its own too.
    const streams = Array.from({ length: HOSTS * HOSTS }, (_, index) => {
      return new Stream(world.client, world.published(index % HOSTS, 'ticks'))
    })
    const flowOn = (): Promise<unknown> => {
      const before = streams.map(({ lines }) => lines)
      return until('all answers to flow', () => {
        return Promise.resolve(
          streams.every(({ lines }, index) => lines > (before[index] ?? 0) + 4),
        )
      })
    }
    await flowOn()
    await Promise.all([swarm.node(1).kill('SIGTERM'), swarm.node(2).kill('SIGKILL')])
    await Promise.all([swarm.node(1).start(), swarm.node(2).start()])
    await swarm.untilReady(first, HOSTS)
    await flowOn()
    t.true(streams.every(({ isOpen }) => isOpen))
    for (const stream of streams) stream.close()
  },
)

/** Milliseconds until a restarted daemon knows of so many running containers. */
async function restartMs(daemon: Daemon, containers: number): Promise<number> {
  await daemon.kill('SIGTERM')
  const begunMs = performance.now()
  await daemon.start()
  await until(`${containers} containers taken up`, async () => {
    const info = (await api(daemon.socket, 'GET', '/info')) as InfoJson
    return info.Swarm.LocalNodeState === 'active' && info.ContainersRunning === containers
  })
  return Math.round(performance.now() - begunMs)
}

/** Resident memory of a daemon's keeper. */
function keeperKilobytes({ dataDirectory }: Daemon): number {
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

kernelTest(`a daemon takes up ${MANY} running containers (long)`, async (t) => {
  using hosts = new TestHosts(PREFIX, NETWORK, 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  await swarm.tolerateSlowStarts()
  const first = swarm.node(0)
  const alone = await restartMs(first, 0)
  const create = ['service', 'create', '--detach', '--replicas', String(MANY), '--name', 'many']
  await skeinOk(first, ...create, ...QUICK, '--entrypoint', 'sleep', IMAGE, '1000000')
  const before = pids(await swarm.untilRunning(first, MANY, 200_000))
  const together = await restartMs(first, MANY)
  t.log(`a start takes ${alone} ms without containers, ${together} ms with ${MANY}`)
  t.log(`the keeper takes ${keeperKilobytes(first)} kB`)
  t.deepEqual(pids(await swarm.untilRunning(first, MANY)), before)
  await skeinOk(first, 'service', 'rm', 'many')
  await until(
    'no container to be left',
    async () => (await swarm.tasks(first)).length === 0,
    100_000,
  )
})
