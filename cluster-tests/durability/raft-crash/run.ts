/**
 * Kills members of a raft-ts group and checks that no acknowledged write is lost. Exits with status
 * 1 if it finds a violation. For example:
 * `node cluster-tests/durability/raft-crash/run.ts --rounds 200 --seed 7 --log level`
 */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { runCampaign } from './campaign.ts'
import { privateHost } from './private-host.ts'

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '200' },
    seed: { type: 'string', default: String(Date.now() % 1_000_000) },
    log: { type: 'string', default: 'level' },
    transport: { type: 'string', default: 'tcp' },
    directory: { type: 'string' },
  },
})
const print = (text: string): void => void process.stdout.write(`${text}\n`)
const seed = Number(values.seed)
const rounds = Number(values.rounds)
const log = values.log === 'file' ? 'file' : 'level'
const transport = values.transport === 'mesh' ? 'mesh' : 'tcp'
const directory = values.directory ?? mkdtempSync(join(tmpdir(), 'raft-crash-'))

print(`raft-crash --rounds ${rounds} --seed ${seed} --log ${log} --transport ${transport}`)
print(`in ${directory}`)
const report = await runCampaign({
  ...{ rounds, seed, log, transport, directory, print },
  host: privateHost(),
})
const { violations, ...statistics } = report
for (const [name, value] of Object.entries(statistics)) print(`${name}: ${JSON.stringify(value)}`)
for (const violation of violations) print(`VIOLATION: ${violation}`)
print(
  violations.length === 0 ? 'no acknowledged write was lost' : `${violations.length} violations`,
)
process.exitCode = violations.length === 0 ? 0 : 1
