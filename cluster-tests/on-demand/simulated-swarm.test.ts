/** Runs the simulation of a large swarm, in its own process because it needs a larger heap. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import test from 'ava'
import { TEST_SEED } from '../../src/base/testing/seed.ts'

const HEAP_MIB = 6_000
const TIMEOUT_MS = 3_600_000

const simulate = test.macro(async (t, size: string) => {
  t.timeout(TIMEOUT_MS)
  const command = ['bench/nodes/simulation.ts', size, `--seed=${TEST_SEED}`]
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

test.serial(
  '300 simulated nodes survive dead nodes, a partition and a mass reboot',
  simulate,
  '--nodes=300',
)

test.serial(
  '100 simulated sites keep their replicas through outages and an election',
  simulate,
  '--sites=100',
)
