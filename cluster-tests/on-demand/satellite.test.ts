/**
 * Three managers connected only by satellite, with a 600 ms round trip and 5 % packet loss. They
 * must keep their leader, and every write must succeed at every site.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { SlowNetwork } from '../harness/slow-network.ts'

const DELAY_MS = 300
const ROUNDS = 10

/** Counts how often a daemon has become the leader. */
function countElections(daemon: Daemon): number {
  return daemon.log().match(/"role":"leader"[^\n]*"raft role changed"/g)?.length ?? 0
}

testRequiring('namespaces').serial(
  'three sites on satellite links keep their leader and accept every write',
  async (t) => {
    using hosts = new TestHosts('skt-s', '172.31.86', 3)
    using network = await SlowNetwork.create(hosts, { delayMs: DELAY_MS, loss: 0 })
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(3)
    const leader = await swarm.leader()
    const before = swarm.daemons.map(countElections)

    network.conditions = { delayMs: DELAY_MS, loss: 0.05 }
    const errors: string[] = []
    for (let round = 0; round < ROUNDS; round += 1) {
      const write = async (site: Daemon): Promise<void> => {
        const { name } = site.options
        const { code, stderr } = await skein(site, 'network', 'create', `${name}-${round}`)
        if (code !== 0) errors.push(`${name}: ${stderr}`)
      }
      await Promise.all(swarm.daemons.map(write))
    }
    t.deepEqual(errors, [])
    t.deepEqual(swarm.daemons.map(countElections), before, 'there must be no new election')
    t.is(await swarm.leader(), leader)
  },
)
