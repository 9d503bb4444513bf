/**
 * A replica on each node, and whether everybody reaches all of them: each container by name, each
 * host by its published port. The page is larger than a packet, so that a way that swallows large
 * ones does not pass.
 */
import { at } from '../../src/base/assert.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { runInside } from './hosts.ts'
import type { HostSwarm } from './hosts.ts'
import { IMAGE } from './swarm.ts'
import type { TaskJson } from './swarm.ts'
import { namespaceOf, resolve } from './task-names.ts'
import { runningTasks } from './task-places.ts'

const NAME = 'everywhere'
const PORT = 8182
const PAGE = `mkdir -p /tmp/w; { hostname; head -c 20000 /dev/zero | tr '\\0' '\\n'; } > /tmp/w/index.html
  httpd -f -p 80 -h /tmp/w & trap 'exit 0' TERM; wait`
/** Seconds for one page, so that one that hangs is asked for again. */
const PAGE_SECONDS = '2'
/** For each replica, where a balancer chooses: else all are asked again. */
const TRIES = 4

/** The service, and the namespaces of the hosts that it is on. */
export class Everywhere {
  readonly #hosts: readonly string[]
  readonly #tasks: readonly TaskJson[]

  private constructor(hosts: readonly string[], tasks: readonly TaskJson[]) {
    this.#hosts = hosts
    this.#tasks = tasks
  }

  /** The first daemon has the image. */
  static async create(swarm: HostSwarm, hosts: readonly string[]): Promise<Everywhere> {
    const first = swarm.node(0)
    await skeinOk(first, 'network', 'create', NAME)
    await skeinOk(
      first,
      ...['service', 'create', '--detach', '--name', NAME, '--network', NAME, '--mode', 'global'],
      ...['--publish', `${PORT}:80`, IMAGE, 'sh', '-c', PAGE],
    )
    const tasks = await until('a replica on each node', async () => {
      const running = await runningTasks(first, NAME)
      return running.length === hosts.length && running
    })
    return new Everywhere(hosts, tasks)
  }

  /** Resolves when all reach all, with the milliseconds that it took. */
  async untilReached(limitMs = 30_000): Promise<number> {
    const startedAt = performance.now()
    const places = [
      ...this.#tasks.map((task) => {
        const from = namespaceOf(task)
        return { from, find: () => [`tasks.${NAME}`, NAME].flatMap((name) => resolve(task, name)) }
      }),
      ...this.#hosts.map((from) => ({ from, find: () => [`${addressOf(from)}:${PORT}`] })),
    ]
    for (const { from, find } of places) {
      await until(
        `${from} to reach all`,
        () => Promise.resolve(this.#reachesAll(from, find())),
        limitMs,
      )
    }
    return Math.round(performance.now() - startedAt)
  }

  /** Whether all replicas answer at these places; the last one is balanced. @throws else */
  #reachesAll(from: string, places: readonly string[]): boolean {
    const [balanced = ''] = places.slice(-1)
    const single = places.slice(0, -1)
    const seenAt = (asked: readonly string[]): number => {
      const urls = asked.map((place) => `http://${place}/`)
      const text = runInside(from, 'curl', '-sS', '--fail-early', '-m', PAGE_SECONDS, ...urls)
      return new Set(text.split('\n').filter((line) => line !== '')).size
    }
    const count = this.#tasks.length
    const tries = Array.from({ length: count * TRIES }, () => balanced)
    return seenAt(tries) === count && (single.length === 0 || seenAt(single) === count)
  }
}

function addressOf(host: string): string {
  const text = runInside(host, 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0', 'scope', 'global')
  return at(/inet ([^/]+)\//.exec(text) ?? [], 1)
}
