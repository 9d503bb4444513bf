import test from 'ava'
import { at, defined } from '../../src/base/assert.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { SERVER_CPU } from '../../src/mesh/testing/simulation/simulated-process.ts'
import { PHASES, runPhase } from './simulation-scenario.ts'
import { SimulatedSwarm } from '../../src/cluster/testing/simulation/simulated-swarm.ts'
import { callAcrossSites, separateSites } from './nat-scenario.ts'
import { SITE_PHASES, nodesForSites } from './site-scenario.ts'

test.serial('a simulated swarm survives dead nodes, a partition and a mass reboot', async (t) => {
  const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
  using swarm = new SimulatedSwarm({ seed: TEST_SEED, nodes: 12, latencyMs: 0.5, ...cpus })
  for (const phase of PHASES) {
    await t.notThrowsAsync(runPhase(swarm, phase), `seed ${TEST_SEED}: ${phase.name}`)
  }
})

test.serial('simulated sites keep their replicas through outages and an election', async (t) => {
  const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
  using swarm = new SimulatedSwarm({
    seed: TEST_SEED,
    nodes: nodesForSites(2),
    latencyMs: 0.5,
    ...cpus,
  })
  for (const phase of SITE_PHASES) {
    await t.notThrowsAsync(runPhase(swarm, phase), `seed ${TEST_SEED}: ${phase.name}`)
  }
})

test.serial('all workers behind NAT call each other, and then release their links', async (t) => {
  const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
  const nodes = nodesForSites(4)
  using swarm = new SimulatedSwarm({ seed: TEST_SEED, nodes, latencyMs: 0.5, ...cpus })
  const { network, rng, simulation } = swarm
  separateSites(
    network,
    swarm.workers.map(({ ip }) => ip),
  )
  await runPhase(swarm, at(PHASES, 0))
  const workers = swarm.workers.map(({ ip, member }) => {
    return { ip, mesh: defined(member, 'a member').mesh }
  })
  const run = async () => {
    const { callsMs } = await callAcrossSites(network, workers, { rng, count: Infinity })
    t.is(callsMs.length, (12 * 9) / 2)
    const handshakes = new Map(swarm.counters.handshakes)
    await simulation.runFor(30_000)
    t.deepEqual([...swarm.counters.handshakes.values()], [...handshakes.values()])
    return 0
  }
  await runPhase(swarm, { name: 'all pairs call each other', run, elections: 0 })
})

test.serial(
  'an idle leader that is cut off steps down and is replaced within a few seconds',
  async (t) => {
    const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
    using swarm = new SimulatedSwarm({ seed: TEST_SEED, nodes: 4, latencyMs: 0.5, ...cpus })
    const { simulation, network, managers } = swarm
    await runPhase(swarm, at(PHASES, 0))
    // The cuts fall at different points between two of Raft's heartbeats, which are 20 s apart.
    for (const idleMs of [31_000, 36_300, 43_700, 48_100]) {
      await simulation.runFor(idleMs)
      const old = defined(swarm.leader, 'the leader')
      network.partition((from, to) => from === old.ip || to === old.ip)
      const isReplaced = () => swarm.leader !== undefined && swarm.leader !== old
      await t.notThrowsAsync(simulation.runUntil('another manager leads', isReplaced, 5_000))
      network.partition()
      const leaderId = swarm.leader?.member?.nodeId
      const isFollowed = () => managers.every(({ member }) => member?.raft.leader === leaderId)
      await simulation.runUntil('all managers follow it', isFollowed, 30_000)
    }
  },
)
