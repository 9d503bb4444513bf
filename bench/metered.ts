/**
 * Measures traffic on metered links, including headers, with real daemons in network namespaces.
 * Requires root.
 *
 * `node bench/metered.ts idle [--nodes 20] [--seconds 760]` measures one idle metered worker. `node
 * bench/metered.ts site [--nodes 6]` measures a leader whose workers all share one link.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { skeinOk } from '../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../cluster-tests/harness/hosts.ts'
import { IMAGE } from '../cluster-tests/harness/swarm.ts'

/** Time for the traffic caused by a change to die down. */
const SETTLE_MS = 30_000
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
const totalBytes = (index: number): number => hosts.bytes(index, 'tx') + hosts.bytes(index, 'rx')

/** Adds a label to every node from index `from` onwards. */
async function labelNodes(from: number, text: string): Promise<void> {
  for (const { options } of swarm.daemons.slice(from)) {
    await skeinOk(first, 'node', 'update', '--label-add', text, options.name)
  }
  await sleep(SETTLE_MS)
}

/** Deploys a service whose tasks run on the leader, and returns the leader's traffic in bytes. */
async function deploy(name: string): Promise<number> {
  const before = totalBytes(0)
  const placement = ['--replicas', String(REPLICAS), '--constraint', 'node.role==manager']
  const running = (await swarm.running(first)).length
  await skeinOk(first, 'service', 'create', '--detach', '--name', name, ...placement, IMAGE)
  await swarm.untilRunning(first, running + REPLICAS, 120_000)
  return totalBytes(0) - before
}

if (isSite) {
  await swarm.loadImage()
  // The first service also triggers image replication, so it is not measured.
  await deploy('first')
  await labelNodes(1, 'skein.link=metered')
  process.stdout.write(`separate metered workers: ${await deploy('second')} bytes\n`)
  await labelNodes(1, 'skein.site=buoy')
  process.stdout.write(`workers labelled as one site: ${await deploy('third')} bytes\n`)
} else {
  await labelNodes(size - 1, 'skein.link=metered')
  const [before, seconds] = [totalBytes(size - 1), Number(values.seconds)]
  await sleep(1_000 * seconds)
  const bits = (8 * (totalBytes(size - 1) - before)) / seconds
  process.stdout.write(`one idle metered worker in a swarm of ${size}: ${bits.toFixed(0)} bit/s\n`)
}
