/**
 * Bytes on metered links, headers included, with real daemons in network namespaces; run it as root.
 *
 * `node bench/metered.ts idle [--nodes 20] [--seconds 760]`: of one idle metered worker.
 * `node bench/metered.ts site [--nodes 6]`: of a leader whose workers are all behind one line.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { skeinOk } from '../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../cluster-tests/harness/hosts.ts'
import { IMAGE } from '../cluster-tests/harness/swarm.ts'

/** After a change, until nothing more comes of it. */
const REST_MS = 30_000
const REPLICAS = 12

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { nodes: { type: 'string' }, seconds: { type: 'string', default: '760' } },
})
const isSite = positionals[0] === 'site'
const size = Number(values.nodes ?? (isSite ? 6 : 20))
using hosts = new TestHosts('skb-m', '172.31.86', size)
await using swarm = new HostSwarm(hosts)
for (const daemon of swarm.daemons) await daemon.start()
await swarm.form(isSite ? 1 : 3)
const first = swarm.node(0)
const bytesOf = (index: number): number => hosts.bytes(index, 'tx') + hosts.bytes(index, 'rx')

/** Labels the nodes from this index on. */
async function label(from: number, text: string): Promise<void> {
  for (const { options } of swarm.daemons.slice(from)) {
    await skeinOk(first, 'node', 'update', '--label-add', text, options.name)
  }
  await sleep(REST_MS)
}

/** Bytes for a service whose tasks run on the leader. */
async function deploy(name: string): Promise<number> {
  const before = bytesOf(0)
  const where = ['--replicas', String(REPLICAS), '--constraint', 'node.role==manager']
  const running = (await swarm.running(first)).length
  await skeinOk(first, 'service', 'create', '--detach', '--name', name, ...where, IMAGE)
  await swarm.untilRunning(first, running + REPLICAS, 120_000)
  return bytesOf(0) - before
}

if (isSite) {
  await swarm.loadImage()
  // The first service has copies of its image made.
  await deploy('first')
  await label(1, 'skein.link=metered')
  process.stdout.write(`each by itself: ${await deploy('second')} bytes\n`)
  await label(1, 'skein.site=buoy')
  process.stdout.write(`as one site: ${await deploy('third')} bytes\n`)
} else {
  await label(size - 1, 'skein.link=metered')
  const [before, seconds] = [bytesOf(size - 1), Number(values.seconds)]
  await sleep(1_000 * seconds)
  const bits = (8 * (bytesOf(size - 1) - before)) / seconds
  process.stdout.write(`one metered worker of ${size} nodes: ${bits.toFixed(0)} bit/s\n`)
}
