/**
 * Runs real software from Debian packages (`examples/debian-images`): PostgreSQL, Redis, nginx and
 * a Java program, deployed as the stack `examples/shop` with volumes, secrets and configs.
 * Acknowledged writes must survive a power cut, an update and a drain, and no request to nginx may
 * fail during the update or the drain.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../src/base/errors.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { ROOT, SKEIN, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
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
/** Total number of tasks: the nginx replicas, three stateful services and the client. */
const TASKS = REPLICAS + 4
/** Enough for the images, both packed and unpacked, and the volumes. */
const DISK_MIB = 4096
const TIMEOUT_MS = 120_000
/** Delay between writes. */
const PAUSE_MS = 50

const missingImages =
  IMAGES === undefined
    ? { need: 'images', reason: 'run cluster-tests/software/run.sh to build them' }
    : undefined
const kernelTest = testUnless(missingImages ?? firstMissing('namespaces', 'nftables')).serial

/** Runs a program in the container of a single-task service and returns its output. */
async function runInService(daemon: Daemon, service: string, ...args: readonly string[]) {
  const [task] = await runningTasks(daemon, service)
  const target = `--target=${task?.Status.ContainerStatus?.PID}`
  const namespaces = ['--mount', '--net', '--root', '--wdns=/']
  const { code, stdout, stderr } = await run('nsenter', [target, ...namespaces, ...args])
  if (code !== 0) throw new Error(`${args.join(' ')}: ${stderr}`)
  return stdout.trim()
}

/** A service that stores numbers. */
interface Store {
  readonly name: string
  /** Prepares the store for writes. Fails until the service is ready. */
  readonly prepare: () => Promise<unknown>
  /** Stores a number. Adding it again has no effect. */
  readonly add: (number: number) => Promise<unknown>
  /** Returns all numbers, one per line. */
  readonly read: () => Promise<string>
}

/** Writes consecutive numbers to a store and tracks which were acknowledged. */
class Writer {
  readonly store: Store
  readonly #stopped = new AbortController()
  readonly #loop: Promise<void>
  #acknowledged = 0
  /** Why the last write failed. */
  #lastError: Error | undefined

  constructor(store: Store) {
    this.store = store
    this.#loop = this.#write()
  }

  /**
   * Waits until the store accepts writes, then returns the acknowledged numbers that it has lost.
   */
  async findLostWrites(): Promise<number[]> {
    const before = this.#acknowledged
    const { name, read } = this.store
    const isWriting = (): Promise<boolean> => {
      if (this.#acknowledged > before + 1) return Promise.resolve(true)
      return this.#lastError === undefined
        ? Promise.resolve(false)
        : Promise.reject(this.#lastError)
    }
    await until(`${name} to accept writes`, isWriting, TIMEOUT_MS)
    const numbers = Array.from({ length: this.#acknowledged }, (_, index) => index + 1)
    const text = await until(`the contents of ${name}`, read, TIMEOUT_MS)
    const stored = new Set(text.split('\n').map(Number))
    return numbers.filter((number) => !stored.has(number))
  }

  get acknowledged(): number {
    return this.#acknowledged
  }

  async stop(): Promise<void> {
    this.#stopped.abort()
    await this.#loop
  }

  async #write(): Promise<void> {
    while (!this.#stopped.signal.aborted) {
      try {
        await this.store.add(this.#acknowledged + 1)
        this.#acknowledged += 1
      } catch (error) {
        // The store may be down briefly, so retry the same number.
        this.#lastError = new Error(errorText(error))
      }
      await sleep(PAUSE_MS)
    }
  }
}

/**
 * Returns a `Store` for each of the three stateful services. The databases are reached over their
 * network, and the Java program through its published port.
 */
function createStores(daemon: Daemon, hosts: TestHosts): Store[] {
  const client = (...args: readonly string[]): Promise<string> =>
    runInService(daemon, 'client', 'timeout', '5', ...args)
  const password = readFileSync(join(SHOP, 'db-password.txt'), 'utf8')
  const sql = (line: string): Promise<string> => {
    const server = ['--host', 'db', '--username', 'postgres']
    return client('env', `PGPASSWORD=${password}`, 'psql', '-qAt', ...server, '-c', line)
  }
  const redis = (...args: readonly string[]): Promise<string> =>
    client('redis-cli', '-e', '-h', 'cache', ...args)
  const curl = async (...args: readonly string[]): Promise<string> => {
    const [file = '', ...prefixArgs] = TestHosts.inside(hosts.names[CLIENT] ?? '')
    const url = `http://${hosts.addresses[0]}:${PORT}/notes`
    const { code, stdout } = await run(file, [
      ...prefixArgs,
      'curl',
      '-sf',
      '-m',
      '5',
      url,
      ...args,
    ])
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

/** Deploys the stack with the stateful services on one node and a database client on another. */
async function deploy(swarm: HostSwarm, dataNode: string): Promise<void> {
  const first = swarm.node(0)
  const host = ['--host', `unix://${first.socket}`]
  const load = [...host, 'image', 'load', '--input', IMAGES ?? '']
  const stack = [...host, 'deploy', '--file', join(SHOP, 'stack.yml'), 'shop']
  const env = { DATA_NODE: `node.id == ${dataNode}`, PORT: String(PORT) }
  for (const args of [load, stack]) {
    const { code, stderr } = await run(SKEIN, args, { timeoutMs: TIMEOUT_MS, env })
    if (code !== 0) throw new Error(stderr)
  }
  await skeinOk(
    first,
    ...['service', 'create', '--detach', '--name', 'client', '--network', 'shop_data'],
    ...['--constraint', `node.id!=${dataNode}`, 'postgres:debian', 'sleep', 'infinity'],
  )
}

kernelTest(
  'databases keep acknowledged writes and nginx keeps serving through disruptions',
  async (t) => {
    t.timeout(900_000)
    using disk = new PowerDisk(DISK_MIB)
    using hosts = new TestHosts('skt-s', '172.31.97', HOSTS + 1)
    await using swarm = new HostSwarm(hosts, HOSTS, [{}, { dataDirectory: disk.path }])
    await swarm.start()
    await swarm.form(1)
    const [first, second] = [swarm.node(0), swarm.node(1)]
    const dataNode = await nodeIdOf(second)
    await deploy(swarm, dataNode)
    await swarm.untilRunning(first, TASKS, TIMEOUT_MS)

    const stores = createStores(first, hosts)
    for (const { name, prepare } of stores) await until(`${name} to respond`, prepare, TIMEOUT_MS)
    const writers = stores.map((store) => new Writer(store))
    const assertNoLoss = async (when: string): Promise<void> => {
      for (const writer of writers) {
        t.deepEqual(await writer.findLostWrites(), [], `lost by ${writer.store.name} after ${when}`)
        t.log(`${writer.store.name}: all ${writer.acknowledged} writes present after ${when}`)
      }
    }
    try {
      await assertNoLoss('the start')
      // Cut the power immediately, while as little as possible has reached the disk.
      await swarm.cutPower(second)
      await disk.cutPower()
      await second.start()
      await assertNoLoss('a power cut')
      await swarm.untilRunning(first, TASKS, TIMEOUT_MS)

      const wrapper = TestHosts.inside(hosts.names[CLIENT] ?? '')
      const loads = hosts.addresses.slice(0, HOSTS).map((host) => {
        return startLoad({ wrapper, host, port: PORT, options: { clients: 2, pauseMs: 5 } })
      })
      await Promise.all(loads.map(({ started }) => started))

      for (const name of ['web', 'db', 'cache', 'notes']) {
        await skeinOk(first, 'service', 'update', '--quiet', '--force', `shop_${name}`)
      }
      await assertNoLoss('an update')

      await skeinOk(first, 'node', 'update', '--availability', 'drain', dataNode)
      const isEmpty = async (): Promise<boolean> => {
        const running = await swarm.tasks(first)
        return running.every(
          ({ NodeID, Status }) => NodeID !== dataNode || Status.State !== 'running',
        )
      }
      await until('the drained node to be empty', isEmpty, TIMEOUT_MS)
      await skeinOk(first, 'node', 'update', '--availability', 'active', dataNode)
      await swarm.untilRunning(first, TASKS, TIMEOUT_MS)
      await assertNoLoss('a drain')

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
