/**
 * Programs that people run, from Debian's packages (`examples/debian-images`): PostgreSQL, Redis, nginx
 * and a Java program as the stack `examples/shop`, with volumes, secrets and configs. What was acknowledged is there after a power cut, an update and
 * a drain, and no request to nginx fails during the last two.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../src/base/errors.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { ROOT, SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { describeFailure } from '../harness/load.ts'
import { startLoad } from '../harness/load-process.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { nodeIdOf } from '../harness/web.ts'

const IMAGES = process.env['SKEIN_SOFTWARE_IMAGES']
const SHOP = join(ROOT, 'examples/shop')
const HOSTS = 2
const CLIENT = HOSTS
const PORT = 8098
const REPLICAS = 3
/** Those of nginx, three that keep data, and the client. */
const TASKS = REPLICAS + 4
/** Images once as they came and once unpacked, and volumes. */
const DISK_MIB = 4096
const PATIENCE_MS = 120_000
/** Between two writes. */
const PAUSE_MS = 50

const lackOfImages =
  IMAGES === undefined
    ? { need: 'images', reason: 'run cluster-tests/software/run.sh, which makes them' }
    : undefined
const kernelTest = testUnless(lackOfImages ?? firstMissing('namespaces', 'nftables')).serial

/** Runs a program in the container of a service's one task, and gives what it prints. */
async function inside(daemon: Daemon, service: string, ...words: readonly string[]) {
  const [task] = await runningTasks(daemon, service)
  const target = `--target=${task?.Status.ContainerStatus?.PID}`
  const places = ['--mount', '--net', '--root', '--wdns=/']
  const { code, stdout, stderr } = await run('nsenter', [target, ...places, ...words])
  if (code !== 0) throw new Error(`${words.join(' ')}: ${stderr}`)
  return stdout.trim()
}

/** A program that keeps numbers. */
interface Store {
  readonly name: string
  /** Fails until the program answers. */
  readonly prepare: () => Promise<unknown>
  /** Keeps one, or nothing when it is there already. */
  readonly add: (number: number) => Promise<unknown>
  /** All of them, each a line. */
  readonly read: () => Promise<string>
}

/** Writes numbers to a store, one after the other, and remembers which it acknowledged. */
class Writer {
  readonly store: Store
  readonly #over = new AbortController()
  readonly #loop: Promise<void>
  #acknowledged = 0
  /** Why the last write failed. */
  #refusal: Error | undefined

  constructor(store: Store) {
    this.store = store
    this.#loop = this.#write()
  }

  /** Waits until the store takes numbers, and gives those that it has lost. */
  async lost(): Promise<number[]> {
    const before = this.#acknowledged
    const { name, read } = this.store
    const isOn = (): Promise<boolean> => {
      if (this.#acknowledged > before + 1) return Promise.resolve(true)
      return this.#refusal === undefined ? Promise.resolve(false) : Promise.reject(this.#refusal)
    }
    await until(`${name} to go on`, isOn, PATIENCE_MS)
    const numbers = Array.from({ length: this.#acknowledged }, (_, index) => index + 1)
    const text = await until(`${name} to be read`, read, PATIENCE_MS)
    const kept = new Set(text.split('\n').map(Number))
    return numbers.filter((number) => !kept.has(number))
  }

  get acknowledged(): number {
    return this.#acknowledged
  }

  async stop(): Promise<void> {
    this.#over.abort()
    await this.#loop
  }

  async #write(): Promise<void> {
    while (!this.#over.signal.aborted) {
      try {
        await this.store.add(this.#acknowledged + 1)
        this.#acknowledged += 1
      } catch (error) {
        // It may be away for a moment: the same number again.
        this.#refusal = new Error(errorText(error))
      }
      await sleep(PAUSE_MS)
    }
  }
}

/** The three that keep data: the databases on their network, the Java program at its published port. */
function storesOf(daemon: Daemon, hosts: TestHosts): Store[] {
  const client = (...words: readonly string[]): Promise<string> =>
    inside(daemon, 'client', 'timeout', '5', ...words)
  const password = readFileSync(join(SHOP, 'db-password.txt'), 'utf8')
  const sql = (line: string): Promise<string> => {
    const server = ['--host', 'db', '--username', 'postgres']
    return client('env', `PGPASSWORD=${password}`, 'psql', '-qAt', ...server, '-c', line)
  }
  const redis = (...words: readonly string[]): Promise<string> =>
    client('redis-cli', '-e', '-h', 'cache', ...words)
  const curl = async (...words: readonly string[]): Promise<string> => {
    const [file = '', ...rest] = TestHosts.inside(hosts.names[CLIENT] ?? '')
    const url = `http://${hosts.addresses[0]}:${PORT}/notes`
    const { code, stdout } = await run(file, [...rest, 'curl', '-sf', '-m', '5', url, ...words])
    if (code !== 0) throw new Error(`curl: exit ${code}`)
    return stdout
  }
  return [
    {
      name: 'PostgreSQL',
      prepare: () => sql('create table if not exists numbers (n int primary key)'),
      add: (number) => sql(`insert into numbers values (${number}) on conflict do nothing`),
      read: () => sql('select n from numbers'),
    },
    {
      name: 'Redis',
      prepare: () => redis('ping'),
      add: (number) => redis('sadd', 'numbers', String(number)),
      read: () => redis('smembers', 'numbers'),
    },
    {
      name: 'Java',
      prepare: () => curl(),
      add: (number) => curl('--data-binary', `${number}\n`),
      read: () => curl(),
    },
  ]
}

/** Deploys the stack with what keeps data on one node, and a client of the databases on another. */
async function deploy(swarm: HostSwarm, home: string): Promise<void> {
  const first = swarm.node(0)
  const host = ['--host', `unix://${first.socket}`]
  const load = [...host, 'image', 'load', '--input', IMAGES ?? '']
  const stack = [...host, 'stack', 'deploy', '--compose-file', join(SHOP, 'stack.yml'), 'shop']
  const env = { DATA_NODE: `node.id == ${home}`, PORT: String(PORT) }
  for (const words of [load, stack]) {
    const { code, stderr } = await run(SKEIN, words, { timeoutMs: PATIENCE_MS, env })
    if (code !== 0) throw new Error(stderr)
  }
  await skeinOk(
    first,
    ...['service', 'create', '--detach', '--name', 'client', '--network', 'shop_data'],
    ...['--constraint', `node.id!=${home}`, 'postgres:debian', 'sleep', 'infinity'],
  )
}

kernelTest(
  'databases keep what they acknowledged, and nginx answers, whatever happens',
  async (t) => {
    t.timeout(900_000)
    using disk = new PowerDisk(DISK_MIB)
    using hosts = new TestHosts('skt-s', '172.31.97', HOSTS + 1)
    await using swarm = new HostSwarm(hosts, HOSTS, [{}, { dataDirectory: disk.path }])
    await swarm.start()
    await swarm.form(1)
    const [first, second] = [swarm.node(0), swarm.node(1)]
    const home = await nodeIdOf(second)
    await deploy(swarm, home)
    await swarm.untilRunning(first, TASKS, PATIENCE_MS)

    const stores = storesOf(first, hosts)
    for (const { name, prepare } of stores) await until(`${name} to answer`, prepare, PATIENCE_MS)
    const writers = stores.map((store) => new Writer(store))
    const assertWhole = async (when: string): Promise<void> => {
      for (const writer of writers) {
        t.deepEqual(await writer.lost(), [], `lost by ${writer.store.name} after ${when}`)
        t.log(`${writer.store.name}: ${writer.acknowledged} writes are there after ${when}`)
      }
    }
    try {
      await assertWhole('the start')
      // At once, while as little as possible is on disk.
      await swarm.cutPower(second)
      await disk.cutPower()
      await second.start()
      await assertWhole('a power cut')
      await swarm.untilRunning(first, TASKS, PATIENCE_MS)

      const wrapper = TestHosts.inside(hosts.names[CLIENT] ?? '')
      const loads = hosts.addresses.slice(0, HOSTS).map((host) => {
        return startLoad({ wrapper, host, port: PORT, options: { clients: 2, pauseMs: 5 } })
      })
      await Promise.all(loads.map(({ started }) => started))

      for (const name of ['web', 'db', 'cache', 'notes']) {
        await skeinOk(first, 'service', 'update', '--quiet', '--force', `shop_${name}`)
      }
      await assertWhole('an update')

      await skeinOk(first, 'node', 'update', '--availability', 'drain', home)
      const isEmpty = async (): Promise<boolean> => {
        const running = await swarm.tasks(first)
        return running.every(({ NodeID, Status }) => NodeID !== home || Status.State !== 'running')
      }
      await until('the drained node to be empty', isEmpty, PATIENCE_MS)
      await skeinOk(first, 'node', 'update', '--availability', 'active', home)
      await swarm.untilRunning(first, TASKS, PATIENCE_MS)
      await assertWhole('a drain')

      for (const { requests, failures } of await Promise.all(loads.map((load) => load.stop()))) {
        t.log(`nginx: ${requests} requests, ${failures.length} failed`)
        t.true(requests > 100)
        t.deepEqual(
          failures.map((failure) => describeFailure(failure)),
          [],
        )
      }
    } finally {
      await Promise.all(writers.map((writer) => writer.stop()))
    }
  },
)
