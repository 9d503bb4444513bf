/**
 * The swarm that all cases in this guest share, started on first use. It has two networks, one with
 * IPv6 and one encrypted, and a service on each.
 */
import { api } from '../../scripts/daemon-process.ts'
import { HOSTS, PORT, RUNNING_TIMEOUT_MS, TestCluster, progress } from './test-cluster.ts'

export const REPLICAS = 3

let shared: Promise<TestCluster> | undefined

/** Returns the shared swarm, starting it if necessary. */
export function sharedCluster(): Promise<TestCluster> {
  shared ??= startCluster()
  return shared
}

async function startCluster(): Promise<TestCluster> {
  const cluster = await TestCluster.start()
  addForeignRules(cluster)
  const { socket } = cluster.swarm.node(0)
  const networks = { front: { EnableIPv6: true }, back: { Options: { encrypted: '' } } }
  for (const [name, options] of Object.entries(networks)) {
    const network = { Name: name, Driver: 'overlay', ...options }
    await api(socket, 'POST', '/networks/create', network)
  }
  await cluster.createService('web', { network: 'front', replicas: REPLICAS, port: PORT })
  await cluster.createService('db', { network: 'back', replicas: 1 })
  await cluster.swarm.untilRunning(cluster.swarm.node(0), REPLICAS + 1, RUNNING_TIMEOUT_MS)
  progress('services')
  return cluster
}

/**
 * Simulates other software on the hosts: two hosts filter bridged packets, and all of them drop
 * packets with unknown marks.
 */
function addForeignRules({ hosts }: TestCluster): void {
  hosts.run(
    0,
    'sh',
    '-c',
    'modprobe br_netfilter; cd /proc/sys/net/bridge; echo 0 | tee *-ip*tables',
  )
  const chains = ['prerouting', 'input', 'forward', 'output', 'postrouting'].map((hook) => {
    return `chain at_${hook} { type filter hook ${hook} priority filter; meta mark != 0 drop; };`
  })
  for (let host = 0; host < HOSTS; host += 1) {
    hosts.run(host, 'nft', `table inet tenant { ${chains.join(' ')} }`)
  }
}
