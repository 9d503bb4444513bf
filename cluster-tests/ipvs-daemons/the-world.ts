/**
 * The one swarm of this guest, with a service on each of two networks, one with IPv6, one
 * encrypted; started by whoever asks first.
 */
import { api } from '../../scripts/daemon-process.ts'
import { HOSTS, PORT, RUNNING_LIMIT_MS, World, progress } from './world.ts'

export const REPLICAS = 3

let world: Promise<World> | undefined

/** The swarm; started once. */
export function theWorld(): Promise<World> {
  world ??= startWorld()
  return world
}

async function startWorld(): Promise<World> {
  const started = await World.start()
  moveIn(started)
  const { socket } = started.swarm.node(0)
  const networks = { front: { EnableIPv6: true }, back: { Options: { encrypted: '' } } }
  for (const [name, wishes] of Object.entries(networks)) {
    const network = { Name: name, Driver: 'overlay', ...wishes }
    await api(socket, 'POST', '/networks/create', network)
  }
  await started.createService('web', { network: 'front', replicas: REPLICAS, port: PORT })
  await started.createService('db', { network: 'back', replicas: 1 })
  await started.swarm.untilRunning(started.swarm.node(0), REPLICAS + 1, RUNNING_LIMIT_MS)
  progress('services')
  return started
}

/** Other tenants of the hosts: two filter bridged packets, and all drop marks that are not theirs. */
function moveIn({ hosts }: World): void {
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
