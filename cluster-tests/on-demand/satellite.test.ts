/**
 * Three managers at sites that only a satellite joins: 600 ms there and back, one packet in twenty
 * lost. They keep their leader, and every write succeeds, whichever site it is made at.
 */
import { needing } from '../../src/base/testing/needs.ts'
import { skein } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { SlowNetwork } from '../harness/slow-network.ts'

const DELAY_MS = 300
const ROUNDS = 10

/** How often a daemon has become the leader. */
function elections(daemon: Daemon): number {
  return daemon.log().match(/"role":"leader"[^\n]*"raft role changed"/g)?.length ?? 0
}

needing('namespaces').serial(
  'three sites by satellite keep their leader and take every write',
  async (t) => {
    using hosts = new TestHosts('skt-s', '172.31.86', 3)
    using network = await SlowNetwork.create(hosts, { delayMs: DELAY_MS, loss: 0 })
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(3)
    const leader = await swarm.leader()
    const before = swarm.daemons.map(elections)

    network.conditions = { delayMs: DELAY_MS, loss: 0.05 }
    const refused: string[] = []
    for (let round = 0; round < ROUNDS; round += 1) {
      const write = async (site: Daemon): Promise<void> => {
        const { name } = site.options
        const { code, stderr } = await skein(site, 'network', 'create', `${name}-${round}`)
        if (code !== 0) refused.push(`${name}: ${stderr}`)
      }
      await Promise.all(swarm.daemons.map(write))
    }
    t.deepEqual(refused, [])
    t.deepEqual(swarm.daemons.map(elections), before, 'nobody else was elected')
    t.is(await swarm.leader(), leader)
  },
)
