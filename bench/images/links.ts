/** What images cost the links between nodes: real daemons, each with a network of its own. */
import { skeinOk } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../../cluster-tests/harness/hosts.ts'
import { progress, record } from '../session.ts'
import type { Archive, Archives } from './archives.ts'

/** Of one image on one node, or of all together. */
const FETCH_LIMIT_MS = 900_000
const NETWORK = '10.66.0'

/** Runs a service of `tag`, on nodes that a constraint chooses, until `tasks` tasks run in all. */
async function runOn(
  swarm: HostSwarm,
  tag: string,
  { constraint, tasks }: { readonly constraint: string; readonly tasks: number },
): Promise<void> {
  const name = `${tag}-${tasks}`.replace(':', '-')
  const words = ['service', 'create', '--detach', '--mode', 'global', '--name', name]
  await skeinOk(swarm.node(0), ...words, '--constraint', constraint, tag, 'sleep', '100000')
  await swarm.untilRunning(swarm.node(0), tasks, FETCH_LIMIT_MS)
}

const load = (swarm: HostSwarm, { path }: Archive): Promise<string> =>
  skeinOk(swarm.node(0), 'image', 'load', '--input', path)

/** What crosses the link of a node for each update, as a part of what registries send. */
interface UpdateBytes {
  /** Nothing is there yet. */
  readonly whole: number
  /** A small change of the application; of the whole image. */
  readonly app: number
  /** Six packages of Debian; of that layer. */
  readonly packages: number
}

/** One node gets three images, one after another, from the other. */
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
  const parts: number[] = []
  for (const image of images) {
    progress(`${image.tag} is fetched by a node`)
    const before = hosts.bytes(1, 'rx')
    await load(swarm, image)
    const running = await swarm.running(swarm.node(0))
    const constraint = 'node.role==worker'
    await runOn(swarm, image.tag, { constraint, tasks: running.length + 1 })
    const bytes = hosts.bytes(1, 'rx') - before
    const gzipBytes = image.layerBytes.reduce((sum, size) => sum + size, 0)
    record({ what: 'link', image: image.tag, bytes, gzipBytes })
    parts.push(bytes / gzipBytes)
  }
  const [whole = NaN, app = NaN, packages = NaN] = parts
  return { whole, app, packages }
}

/** A crowd of nodes that get an image from one. */
interface CrowdOptions {
  readonly nodes: number
  readonly megabytes: number
  /** Speed of each node's link. */
  readonly megabits: number
}

/** The time of all nodes at once, as a part of that of all nodes one after another. */
export async function measureCrowd(archives: Archives, options: CrowdOptions): Promise<number> {
  const { nodes, megabytes } = options
  using hosts = new TestHosts('bimg', NETWORK, nodes + 1)
  await using swarm = new HostSwarm(hosts)
  progress(`${nodes + 1} nodes start`)
  await swarm.start()
  await swarm.form(1)
  const [together, alone] = [
    await archives.random('large:1', megabytes * 1e6),
    await archives.random('large:2', megabytes * 1e6),
  ]
  await load(swarm, together)
  await load(swarm, alone)
  hosts.limit(options.megabits)

  progress(`${nodes} nodes fetch ${megabytes} MB at once`)
  const before = hosts.bytes(0, 'tx')
  const beganMs = performance.now()
  await runOn(swarm, together.tag, { constraint: 'node.role==worker', tasks: nodes })
  const togetherMs = performance.now() - beganMs
  const copies = (hosts.bytes(0, 'tx') - before) / (megabytes * 1e6)
  record({ what: 'at once', ...options, ms: togetherMs, copies })

  let aloneMs = 0
  for (let index = 1; index <= nodes; index += 1) {
    progress(`node ${index} of ${nodes} fetches ${megabytes} MB alone`)
    const nextMs = performance.now()
    const constraint = `node.hostname==${swarm.node(index).options.name}`
    await runOn(swarm, alone.tag, { constraint, tasks: nodes + index })
    aloneMs += performance.now() - nextMs
  }
  record({ what: 'one after another', ...options, ms: aloneMs })
  return togetherMs / aloneMs
}
