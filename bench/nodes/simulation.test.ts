import test from 'ava'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { SERVER_CPU } from '../../src/mesh/testing/simulation/simulated-process.ts'
import { PHASES, runPhase } from './simulation-scenario.ts'
import { SimulatedSwarm } from './simulation-swarm.ts'

test('a simulated swarm survives dead nodes, a partition and a mass reboot', async (t) => {
  const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
  using swarm = new SimulatedSwarm({ seed: TEST_SEED, nodes: 12, latencyMs: 0.5, ...cpus })
  for (const phase of PHASES) {
    await t.notThrowsAsync(runPhase(swarm, phase), `seed ${TEST_SEED}: ${phase.name}`)
  }
})
