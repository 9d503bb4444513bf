/**
 * Runs a replica on each node and checks that all replicas are reachable: by name from each
 * container, and through the published port from each host. The page is larger than one packet, so
 * a path that drops large packets fails the check.
 */
import { at } from '../../src/base/assert.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { runInside, type HostSwarm } from './hosts.ts'
import { IMAGE, type TaskJson } from './swarm.ts'
import { namespaceOf, resolve } from './task-dns.ts'
import { runningTasks } from './running-tasks.ts'

const NAME = 'everywhere'
const PORT = 8182
const SERVER_SCRIPT = `mkdir -p /tmp/w; { hostname; head -c 20000 /dev/zero | tr '\\0' '\\n'; } > /tmp/w/index.html
  httpd -f -p 80 -h /tmp/w & trap 'exit 0' TERM; wait`
/** Timeout for one page, so that a request that hangs is retried. */
const REQUEST_TIMEOUT_SECONDS = '2'
/**
 * Requests per replica to a load-balanced address. If a replica is missed, the whole check is
 * retried.
 */
const REQUESTS_PER_REPLICA = 4

/** The global service and the network namespaces of its hosts. */
export class ReachabilityCheck {
  readonly #hosts: readonly string[]
  readonly #tasks: readonly TaskJson[]

  private constructor(hosts: readonly string[], tasks: readonly TaskJson[]) {
    this.#hosts = hosts
    this.#tasks = tasks
  }

  /** Creates the service. The first daemon must have the image. */
  static async create(swarm: HostSwarm, hosts: readonly string[]): Promise<ReachabilityCheck> {
    const first = swarm.node(0)
    await skeinOk(first, 'network', 'create', NAME)
    await skeinOk(
      first,
      ...['service', 'create', '--detach', '--name', NAME, '--network', NAME, '--mode', 'global'],
      ...['--publish', `${PORT}:80`, IMAGE, 'sh', '-c', SERVER_SCRIPT],
    )
    const tasks = await until('a replica on each node', async () => {
      const running = await runningTasks(first, NAME)
      return running.length === hosts.length && running
    })
    return new ReachabilityCheck(hosts, tasks)
  }

  /**
   * Waits until every container and host reaches every replica. Returns the elapsed milliseconds.
   */
  async untilReached(timeoutMs = 30_000): Promise<number> {
    const startedAt = performance.now()
    const endpoints = [
      ...this.#tasks.map((task) => {
        const from = namespaceOf(task)
        return { from, find: () => [`tasks.${NAME}`, NAME].flatMap((name) => resolve(task, name)) }
      }),
      ...this.#hosts.map((from) => ({ from, find: () => [`${addressOf(from)}:${PORT}`] })),
    ]
    for (const { from, find } of endpoints) {
      await until(
        `${from} to reach every replica`,
        () => Promise.resolve(this.#reachesAll(from, find())),
        timeoutMs,
      )
    }
    return Math.round(performance.now() - startedAt)
  }

  /**
   * Whether all replicas respond at these addresses. The last address is load-balanced.
   * @throws if a request fails
   */
  #reachesAll(from: string, endpoints: readonly string[]): boolean {
    const [balanced = ''] = endpoints.slice(-1)
    const direct = endpoints.slice(0, -1)
    const countReplicas = (targets: readonly string[]): number => {
      const urls = targets.map((address) => `http://${address}/`)
      const text = runInside(
        from,
        'curl',
        '-sS',
        '--fail-early',
        '-m',
        REQUEST_TIMEOUT_SECONDS,
        ...urls,
      )
      return new Set(text.split('\n').filter((line) => line !== '')).size
    }
    const count = this.#tasks.length
    const balancedTargets = Array.from({ length: count * REQUESTS_PER_REPLICA }, () => balanced)
    return (
      countReplicas(balancedTargets) === count &&
      (direct.length === 0 || countReplicas(direct) === count)
    )
  }
}

function addressOf(host: string): string {
  const text = runInside(host, 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0', 'scope', 'global')
  return at(/inet ([^/]+)\//.exec(text) ?? [], 1)
}
