/**
 * Measures the network traffic of image transfers between real daemons, each in its own network
 * namespace.
 */
import { skeinOk } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../../cluster-tests/harness/hosts.ts'
import { progress, record } from '../session.ts'
import type { Archive, Archives } from './archives.ts'

/** Applies both to a single node's fetch and to all nodes fetching concurrently. */
const FETCH_TIMEOUT_MS = 900_000
const NETWORK = '10.66.0'

/**
 * Runs a global service of `tag` on the nodes that match `constraint`, and waits until the swarm
 * has `tasks` running tasks in total.
 */
async function runGlobalService(
  swarm: HostSwarm,
  tag: string,
  { constraint, tasks }: { readonly constraint: string; readonly tasks: number },
): Promise<void> {
  const name = `${tag}-${tasks}`.replace(':', '-')
  const args = ['service', 'create', '--detach', '--mode', 'global', '--name', name]
  await skeinOk(swarm.node(0), ...args, '--constraint', constraint, tag, 'sleep', '100000')
  await swarm.untilRunning(swarm.node(0), tasks, FETCH_TIMEOUT_MS)
}

const load = (swarm: HostSwarm, { path }: Archive): Promise<string> =>
  skeinOk(swarm.node(0), 'image', 'load', '--input', path)

/** Bytes that a node receives for each image, as a fraction of the image's gzip layers. */
interface UpdateBytes {
  /** A whole image, fetched by a node that has none of it. */
  readonly whole: number
  /** A small change to the application, relative to the whole image. */
  readonly app: number
  /** An update of six Debian packages, relative to the updated layer. */
  readonly packages: number
}

/** Has one node fetch three images in turn from another node. */
export async function measureUpdates(archives: Archives): Promise<UpdateBytes> {
  const images = [
    archives.fromLayers('app:1', ['minbase', 'node', 'app']),
    archives.fromLayers('app:2', ['minbase', 'node', 'app-changed']),
    archives.fromLayers('debian:2', ['minbase-updated']),
  ]
  using hosts = new TestHosts('bimg', NETWORK, 2)
  await using swarm = new HostSwarm(hosts)
  await swarm.start()
  await swarm.form(1)
  const fractions: number[] = []
  for (const image of images) {
    progress(`one node fetches ${image.tag}`)
    const before = hosts.bytes(1, 'rx')
    await load(swarm, image)
    const running = await swarm.running(swarm.node(0))
    const constraint = 'node.role==worker'
    await runGlobalService(swarm, image.tag, { constraint, tasks: running.length + 1 })
    const bytes = hosts.bytes(1, 'rx') - before
    const gzipBytes = image.layerBytes.reduce((sum, size) => sum + size, 0)
    record({ what: 'link', image: image.tag, bytes, gzipBytes })
    fractions.push(bytes / gzipBytes)
  }
  const [whole = NaN, app = NaN, packages = NaN] = fractions
  return { whole, app, packages }
}

/** Options for many nodes fetching an image from a single source. */
interface ConcurrentFetchOptions {
  readonly nodes: number
  readonly megabytes: number
  /** Speed of each node's link. */
  readonly megabits: number
}

/**
 * Returns the time that the nodes take to fetch an image concurrently, divided by the time that
 * they take to fetch one sequentially.
 */
export async function measureConcurrentFetch(
  archives: Archives,
  options: ConcurrentFetchOptions,
): Promise<number> {
  const { nodes, megabytes } = options
  using hosts = new TestHosts('bimg', NETWORK, nodes + 1)
  await using swarm = new HostSwarm(hosts)
  progress(`starting ${nodes + 1} nodes`)
  await swarm.start()
  await swarm.form(1)
  const [concurrent, sequential] = [
    await archives.random('large:1', megabytes * 1e6),
    await archives.random('large:2', megabytes * 1e6),
  ]
  await load(swarm, concurrent)
  await load(swarm, sequential)
  hosts.limitBandwidth(options.megabits)

  progress(`${nodes} nodes fetch ${megabytes} MB at once`)
  const before = hosts.bytes(0, 'tx')
  const startMs = performance.now()
  await runGlobalService(swarm, concurrent.tag, { constraint: 'node.role==worker', tasks: nodes })
  const concurrentMs = performance.now() - startMs
  const copies = (hosts.bytes(0, 'tx') - before) / (megabytes * 1e6)
  record({ what: 'at once', ...options, ms: concurrentMs, copies })

  let sequentialMs = 0
  for (let index = 1; index <= nodes; index += 1) {
    progress(`node ${index} of ${nodes} fetches ${megabytes} MB alone`)
    const nodeStartMs = performance.now()
    const constraint = `node.hostname==${swarm.node(index).options.name}`
    await runGlobalService(swarm, sequential.tag, { constraint, tasks: nodes + index })
    sequentialMs += performance.now() - nodeStartMs
  }
  record({ what: 'one after another', ...options, ms: sequentialMs })
  return concurrentMs / sequentialMs
}
