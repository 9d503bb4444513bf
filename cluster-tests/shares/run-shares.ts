/** Guest program that starts the servers and runs the volume cases against them. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { runCases } from '../ipvs/run.ts'
import { SHARE_CASES } from './cases.ts'
import { SERVERS_CACHE } from './servers.ts'

const script = join(import.meta.dirname, 'serve.sh')
execFileSync('sh', [script, join(SERVERS_CACHE, 'root')], {
  stdio: ['ignore', 'ignore', 'inherit'],
})
await runCases(SHARE_CASES)
