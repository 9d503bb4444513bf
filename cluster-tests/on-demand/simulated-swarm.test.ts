/** Runs the simulation of a large swarm, in its own process because it needs a larger heap. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import test from 'ava'
import { TEST_SEED } from '../../src/base/testing/seed.ts'

const HEAP_MIB = 6_000
const TIMEOUT_MS = 3_600_000

test('300 simulated nodes survive dead nodes, a partition and a mass reboot', async (t) => {
  t.timeout(TIMEOUT_MS)
  const command = ['bench/nodes/simulation.ts', '--nodes=300', `--seed=${TEST_SEED}`]
  const child = spawn(process.execPath, [`--max-old-space-size=${HEAP_MIB}`, ...command])
  t.teardown(() => child.kill())
  const [output, errors] = await Promise.all([
    text(child.stdout),
    text(child.stderr),
    once(child, 'exit'),
  ])
  t.log(output)
  t.is(child.exitCode, 0, errors)
})
