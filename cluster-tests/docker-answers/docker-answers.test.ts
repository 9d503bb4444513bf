/** Runs the part of `npm run compare` that covers containers, a new swarm and its nodes. */
import test from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { ReplayCluster } from './replay-cluster.ts'
import { replaySequences } from './replay-sequences.ts'

async function differencesIn(...sequences: readonly string[]): Promise<readonly string[]> {
  await using cluster = new ReplayCluster()
  await cluster.start()
  const differences: string[] = []
  for await (const { recording, findings } of replaySequences(cluster, sequences)) {
    const unexplained = findings.filter(({ why }) => why === undefined)
    differences.push(...unexplained.map(({ text }) => `${recording.name}: ${text}`))
  }
  return differences
}

test.serial(
  'swarm responses match those of dockerd, apart from intentional differences',
  async (t) => {
    t.deepEqual(await differencesIn('alone', 'swarm', 'nodes'), [])
  },
)

testRequiring('root', 'mounts', 'nftables').serial(
  'container responses match those of dockerd',
  async (t) => {
    t.deepEqual(await differencesIn('containers'), [])
  },
)
