/**
 * Tests raft-ts under SIGKILL and SIGSTOP with real processes, disks and sockets. `run.ts` runs a
 * longer version. A failure reports its seed, but the exact timing of the faults is not
 * reproducible.
 */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { TEST_SEED } from '../../../src/base/testing/seed.ts'
import { runCampaign } from './campaign.ts'
import { privateHost } from './private-host.ts'

const ROUNDS = 12

const SETTINGS = [
  { transport: 'tcp', log: 'level', tag: ' (long)' },
  { transport: 'tcp', log: 'file', tag: ' (long)' },
  // The daemon uses this combination.
  { transport: 'mesh', log: 'level', tag: '' },
] as const

for (const { transport, log, tag } of SETTINGS) {
  const name = `(${transport}, ${log} log)${tag}`
  test.serial(`no acknowledged write is lost when processes are killed ${name}`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), `raft-crash-${transport}-${log}-`))
    t.log(`seed ${TEST_SEED}`)
    const report = await runCampaign({
      ...{ rounds: ROUNDS, seed: TEST_SEED, log, transport, directory },
      host: privateHost(),
    })
    t.log(JSON.stringify(report))
    t.deepEqual(report.violations, [], `seed ${TEST_SEED}, see ${directory}`)
    t.true(report.kills >= ROUNDS)
    t.true(report.acknowledgedWrites > 0 && report.reads > 0 && report.elections > 1)
  })
}
